"""Injects every fault, and prints its receipt (``make faults-table``).

    python -m tests.tools.faults_table [--system etcd]... [--fault jam]... [--missing] [--limit 150] [--seen FILE]

Faults run one after another in short runs; one that a system refuses before the run is *not applicable*, with the
run's own reason, and the others are run without it. A cell is made of the fault's receipt, of the health after its heal
and of what was left on the host (``tests.tools.leftovers``). ``tests/data/faults-seen.json`` keeps each cell's word
and the sentence that says why. Only cells that were seen are changed.
"""

from __future__ import annotations

import argparse
import fcntl
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.setup.process.python_child import module_command
from tests.tools import leftovers
from tests.tools.faults_schedule import (
    DOWNGRADED,
    DOWNGRADES,
    FROM,
    NEWER,
    OTHER_RUN,
    SYSTEMS,
    UPGRADES,
    WITH_USER,
    groups_of,
    rows,
    schedule,
)

SEEN = Path(__file__).parents[1] / "data" / "faults-seen.json"
REFUSED = 64
NOT_APPLICABLE = "n/a"


class Seen(NamedTuple):
    """One cell: its word, and the sentence that says why."""

    word: str
    why: str


Cells = dict[tuple[str, str], Seen]


def cell(fault: Mapping[str, Any], left: Sequence[str]) -> Seen:
    """The cell of one fault of results.json; ``left`` is what its run left on the host."""
    if fault.get("unavailable"):
        return Seen("not possible then", str(fault["unavailable"]))
    receipt = fault.get("receipt") or {}
    flaws, why = [], [str(receipt.get("sentence", ""))]
    if fault.get("error"):
        flaws.append("failed")
        why.append(str(fault["error"]))
    if not fault.get("health_after"):
        flaws.append("not healed")
    if left:
        flaws.append("left something")
        why += left
    return Seen(", ".join([receipt.get("verdict", "no receipt"), *flaws]), "; ".join(filter(None, why)))


def run(system: str, names: Sequence[str], settle_s: float) -> tuple[int, str, dict[str, Seen]]:
    """(exit status, why the run failed or refused, cells by fault)."""
    token = f"{os.getpid()}-{time.time_ns()}"
    before = leftovers.take(token)
    text, duration_s = schedule(names, system)
    with tempfile.TemporaryDirectory(prefix="raftmon-faults-") as store:
        command = module_command("raftmon.driver.cli", "run", "--system", system, "--duration", f"{duration_s:g}")
        command += ["--fault", text, "--store", store, *OTHER_RUN.get(system, ())]
        if "majority-ring" in names:
            command += ["--nodes", "5"]
        if set(names) & set(UPGRADES):
            command += FROM.get(system, ())
        if set(names) & set(DOWNGRADES):
            command += DOWNGRADED.get(system, ())
        if "enable-authentication" in names:
            command += WITH_USER.get(system, ())
        environment = {**os.environ, leftovers.TOKEN_VARIABLE: token}
        ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600, check=False)
        left = leftovers.settled(before, token, settle_s)
        found = sorted(Path(store).glob("*/2*/results.json"))
        faults = json.loads(found[-1].read_bytes())["faults"] if found else []
    told = [line for line in ended.stderr.strip().splitlines() if not line.startswith("what was recorded is in")]
    words = (told or [""])[-1]
    # What only provokes comes after the fault of its name that was asked for, if that was.
    return ended.returncode, words, {one["name"]: cell(one, left) for one in reversed(faults) if one["name"] in names}


def seen_in(system: str, group: Sequence[str], settle_s: float) -> dict[str, Seen]:
    """Cells of one run, begun again without the faults that it refuses. Whatever could not be run has none."""
    found = {name: _no_upgrade(system) for name in group if name in UPGRADES and system not in NEWER}
    asked = [name for name in group if name not in found]
    while asked:
        status, words, cells = run(system, asked, settle_s)
        if status != REFUSED or cells:
            found.update(cells)
            break
        refused = asked[0] if len(asked) == 1 else _named(words, asked)
        if refused is None:
            return found | {name: one for each in asked for name, one in seen_in(system, [each], settle_s).items()}
        found[refused] = Seen(NOT_APPLICABLE, _reason(words))
        asked.remove(refused)
    for name in set(group) - set(found):
        print(f"{system} {name}: no result (exit status {status}): {words}", flush=True)
    return found


def _named(words: str, names: Sequence[str]) -> str | None:
    """Which of the faults a refusal is about, None where it does not say."""
    told = re.search(r"--fault ([\w-]+)", words)
    return told[1] if told and told[1] in names else None


def _no_upgrade(system: str) -> Seen:
    return Seen(NOT_APPLICABLE, f"raftmon knows one version of {system}")


def _reason(words: str) -> str:
    """A refusal without what every refusal begins with."""
    return words.partition("cannot be done here: ")[2] or words.removeprefix("raftmon run: ")


def read_seen(path: Path | None) -> Cells:
    """The cells that were seen so far; none where there is no such file."""
    if path is None or not path.exists() or not path.stat().st_size:
        return {}
    told = json.loads(path.read_bytes())
    return {(fault, system): Seen(**one) for fault, systems in told.items() for system, one in systems.items()}


def write_seen(path: Path, cells: Cells) -> None:
    """Keep the cells, in the order of the table."""
    told: dict[str, dict[str, Any]] = {}
    for name in rows():
        for system in SYSTEMS:
            if (name, system) in cells:
                told.setdefault(name, {})[system] = cells[name, system]._asdict()
    path.write_text(json.dumps(told, indent=1, ensure_ascii=False) + "\n")


def keep(path: Path, found: Cells) -> Cells:
    """Add cells to the file, which a run on another system may have changed meanwhile; return all that it has then."""
    with path.open("a") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        cells = read_seen(path) | found
        write_seen(path, cells)
    return cells


def main() -> int:
    """Run them, print what was seen, and write it where asked."""
    parser = argparse.ArgumentParser(description="Run every fault on every system, and print its receipt.")
    parser.add_argument("--system", action="append", choices=SYSTEMS, help="default: all")
    parser.add_argument("--fault", action="append", help="default: all")
    parser.add_argument("--together", type=int, default=6, help="how many faults a run has, one after another")
    parser.add_argument("--settle", type=float, default=15.0, metavar="S", help="what a run left has S seconds to go")
    parser.add_argument("--seen", type=Path, help="the file that keeps what was seen")
    parser.add_argument("--missing", action="store_true", help="only cells that were not seen yet")
    parser.add_argument("--flawed", action="store_true", help="only cells that are not confirmed, but applicable")
    parser.add_argument("--limit", type=float, metavar="S", help="begin no run after S seconds; exit status 3 then")
    arguments = parser.parse_args()
    return _fill(arguments, read_seen(arguments.seen), arguments.seen)


def _fill(arguments: argparse.Namespace, cells: Cells, kept: Path | None) -> int:
    """Run what is wanted and keep its cells; the exit status: 1 where one has a flaw, 3 where the time was over."""
    began_s = time.monotonic()
    failed = False
    for system in arguments.system or SYSTEMS:
        names = [name for name in arguments.fault or rows() if _wanted(cells.get((name, system)), arguments)]
        for group in groups_of(names, arguments.together):
            if arguments.limit is not None and time.monotonic() - began_s > arguments.limit:
                return 3
            found = seen_in(system, group, arguments.settle)
            for name, one in found.items():
                print(f"{system} {name}: {one.word}: {one.why}", flush=True)
                failed = failed or "," in one.word or one.word == "mismatch"
            failed = failed or len(found) < len(group)
            if kept:
                keep(kept, {(name, system): one for name, one in found.items()})
    return 1 if failed else 0


def _wanted(seen: Seen | None, arguments: argparse.Namespace) -> bool:
    if not arguments.missing and not arguments.flawed:
        return True
    if seen is None:
        return bool(arguments.missing)
    return bool(arguments.flawed) and seen.word not in ("confirmed", NOT_APPLICABLE)


if __name__ == "__main__":
    sys.exit(main())
