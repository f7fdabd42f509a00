"""raftmon's checkers beside Porcupine, on the same histories in one run: ``python -m tests.bench.beside_porcupine``.

Porcupine's own files, and a right and a wrong history of each kind (``kinds.py``), with and without indefinite
operations. Seconds are the processor's time of judging, reading aside: of the verdict, which is all that Porcupine
gives, and of the small counterexample that raftmon then looks for. Who is not done at the limit says *unknown*, and the
ratio is then a lower bound. Where one says valid and the other invalid, the exit status is 1.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.selection import chosen_checkers
from raftmon.driver.checkers.supported_operations import explaining
from raftmon.driver.histories.history import History
from raftmon.driver.histories.readers.formats import read_history
from tests.bench.for_porcupine import built, judged_by_porcupine, porcupine_files, write_for_porcupine
from tests.bench.kinds import KINDS, made

_MODELS = {"register": "register"}  # other checkers bear their model's name behind "linearizable-"


def histories(operations: int, clients: int) -> Iterator[tuple[str, str, History]]:
    """(name, checker, history)."""
    for path in porcupine_files():
        yield path.name, "linearizable-key-value" if path.suffix == ".txt" else "register", read_history(path)
    for kind, row in KINDS.items():
        for indefinite in (0.0, 0.01):
            for wrong in (False, True):
                name = f"{kind}{', 1% indefinite' if indefinite else ''}, {'wrong' if wrong else 'right'}"
                yield name, row.checker, made(kind, operations, clients, indefinite=indefinite, wrong=wrong)


def judged_here(checker: str, history: History, limit_s: float) -> tuple[str, float, float]:
    """The verdict, the processor's time of this process that it took, and how much longer a counterexample takes."""
    (one,) = chosen_checkers([checker], history)
    if limit_s > 0:
        checked = check_safely(one, history, limit_s)  # first in a child: an endless one ends there
        if checked.valid is Valid.UNKNOWN:
            return "unknown", limit_s, 0.0
    times = []
    for asked in (explaining(one, 0.0), one):
        began = time.process_time()
        result = asked.check(history)
        times.append(time.process_time() - began)
    return result.valid.value, times[0], max(0.0, times[1] - times[0])


def main() -> int:
    """Print the table; 1 where two verdicts contradict each other."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--operations", type=int, default=1000)
    parser.add_argument("--clients", type=int, default=10)
    parser.add_argument("--limit", type=float, default=10.0, help="seconds for each history")
    arguments = parser.parse_args()
    contradicted = slower = 0
    with tempfile.TemporaryDirectory() as folder:
        program, why = built(Path(folder))
        if program is None:
            print(why)
            return 0
        print(f"{'history':66} {'raftmon':>16} {'example':>8} {'Porcupine':>16}  ratio")
        for name, checker, history in histories(arguments.operations, arguments.clients):
            path = Path(folder) / "history.json"
            write_for_porcupine(history, _MODELS.get(checker, checker.removeprefix("linearizable-")), path)
            ours, ours_s, example_s = judged_here(checker, history, arguments.limit)
            theirs = judged_by_porcupine(program, path, arguments.limit)
            ratio = theirs["cpu_s"] / max(ours_s, 1e-4)
            contradicted += {ours, theirs["valid"]} == {"valid", "invalid"}
            slower += ratio < 1 and ours_s > 0.05
            said = f"{ours} {ours_s:.3f}", f"{theirs['valid']} {theirs['cpu_s']:.3f}"
            print(f"{name:66} {said[0]:>16} {example_s:8.3f} {said[1]:>16}  {ratio:.1f}", flush=True)
    print(f"{slower} histories took raftmon longer (those below 0.05 s aside), {contradicted} verdicts contradict")
    return int(contradicted > 0)


if __name__ == "__main__":
    raise SystemExit(main())
