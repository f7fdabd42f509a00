"""Default runs of every system, one after another, on a busy machine: none may end invalid or unknown.

``make soak-verdicts RUNS=10 BUSY=8 ARGS="etcd nats@2.15"`` (``--help`` says more). Not collected
by pytest: it takes an hour. BUSY loops run beside the clusters. Every run is noted in the store's ``soak.jsonl`` as it
ends, so a call after an interruption goes on where the last one stopped, as long as the code is the same. Runs that do
not end valid are kept and named. A system known to be wrong is judged by the sentence that is expected of it.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from raftmon.setup.process.python_child import end_with_parent, module_command

SYSTEMS = (
    "etcd",
    "pysyncobj",
    "nats",
    "ovsdb",
    "hashicorp-raft",
    "zookeeper",
    "dqlite",
    "kafka",
    "redis",
    "galera",
)
# The checker that may say invalid, and the known bug that the run must then name (docs/adapters.md); all else is false.
KNOWN = {"redis": ("register", "redis-lost-writes"), "zookeeper": ("register", "zookeeper-4643")}
ROOT = Path(__file__).parents[2]
STORE = ROOT / ".cache" / "soak-verdicts"
PATIENCE_S = 900.0  # beside the work itself: on a busy machine a cluster takes long to start, and a record to complete
WORDS = {0: "valid", 1: "invalid", 2: "unknown"}


@contextlib.contextmanager
def busy(loops: int) -> Iterator[None]:
    """So many processes that do nothing but take time, for the length of the block."""
    started = [
        subprocess.Popen([sys.executable, "-S", "-c", "while True: pass"], preexec_fn=end_with_parent)
        for _ in range(loops)
    ]
    try:
        yield
    finally:
        for process in started:
            process.kill()
            process.wait()


def one_run(system: str, duration_s: float, store: Path, seed: int) -> dict[str, object]:
    """What one run came to: ``verdict`` (known: invalid as expected; failed: no verdict), ``why``, ``disturbed``."""
    which = "--server" if "@" in system else "--system"
    command = module_command("raftmon.driver.cli", "run", which, system, "--duration", str(duration_s))
    command += ["--seed", str(seed), "--json", "--store", str(store)]
    began_s = time.monotonic()
    ended = subprocess.run(command, capture_output=True, text=True, timeout=duration_s + PATIENCE_S, check=False)
    row: dict[str, object] = {"seconds": round(time.monotonic() - began_s, 1), "disturbed": False}
    try:
        said = json.loads(ended.stdout)
    except json.JSONDecodeError:
        return {**row, "verdict": "failed", "why": ended.stderr.strip()[-400:]}
    checkers = said.get("checkers", {}).items()
    wrong = {name: one["sentence"] for name, one in checkers if one["valid"] == "invalid"}
    unsure = [one["sentence"] for _, one in checkers if one["valid"] == "unknown"] + said.get("reasons", [])
    verdict = WORDS.get(ended.returncode, "failed")
    checker, bug = KNOWN.get(system, ("", ""))
    if verdict == "invalid" and set(wrong) == {checker} and bug in json.dumps(said.get("explanations")):
        verdict = "known"
    if verdict == "valid":
        shutil.rmtree(said["path"], ignore_errors=True)
    why = "; ".join(wrong.values() if wrong else unsure)
    return {**row, "verdict": verdict, "why": why, "path": said["path"], "disturbed": bool(said.get("disturbed"))}


def commit() -> str:
    """Which code is tried. Changes that are not committed are one state: --anew after another change."""
    described = ("git", "-C", str(ROOT), "describe", "--always", "--dirty")
    return subprocess.run(described, capture_output=True, text=True, check=False).stdout.strip()


def kept(notes: Path, of: dict[str, object]) -> dict[tuple[str, int], dict[str, object]]:
    """The rows of earlier calls that were made alike: same code, duration and busy loops."""
    rows = [json.loads(line) for line in notes.read_text().splitlines()] if notes.exists() else []
    return {(row["system"], row["seed"]): row for row in rows if all(row.get(name) == of[name] for name in of)}


def table(rows: list[dict[str, object]]) -> str:
    """One line a system."""
    columns = ("valid", "known", "invalid", "unknown", "failed")
    lines = [f"{'system':<16}" + "".join(f"{name:>9}" for name in columns) + "  disturbed  seconds"]
    for system in dict.fromkeys(str(row["system"]) for row in rows):
        own = [row for row in rows if row["system"] == system]
        counts = Counter(row["verdict"] for row in own)
        slow = sum(bool(row["disturbed"]) for row in own)
        seconds = sum(float(str(row["seconds"])) for row in own) / len(own)
        lines.append(f"{system:<16}" + "".join(f"{counts[name]:>9}" for name in columns) + f"{slow:>11}{seconds:>9.0f}")
    return "\n".join(lines)


def main() -> int:
    """Run, print a line for each run that is not valid and a table; 1 where one was not."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "systems", nargs="*", default=SYSTEMS, help=f"systems, or releases by name (default: {' '.join(SYSTEMS)})"
    )
    parser.add_argument("--times", type=int, default=10, help="runs of each system (default: 10)")
    parser.add_argument("--duration", type=float, default=20.0, help="as of raftmon run (default: 20)")
    parser.add_argument("--busy", type=int, default=0, help="busy loops beside the runs (default: none)")
    parser.add_argument("--store", type=Path, default=STORE, help="where runs and notes are kept")
    parser.add_argument("--anew", action="store_true", help="forget what earlier calls noted")
    asked = parser.parse_args()
    asked.store.mkdir(parents=True, exist_ok=True)
    notes = asked.store / "soak.jsonl"
    alike: dict[str, object] = {"commit": commit(), "duration": asked.duration, "busy": asked.busy}
    known = {} if asked.anew else kept(notes, alike)
    rows = []
    with busy(asked.busy):
        for system in asked.systems:
            for seed in range(1, asked.times + 1):
                row = known.get((system, seed))
                if row is None:
                    row = {
                        "system": system,
                        "seed": seed,
                        **alike,
                        **one_run(system, asked.duration, asked.store, seed),
                    }
                    with notes.open("a") as file:
                        file.write(json.dumps(row) + "\n")
                rows.append(row)
                if row["verdict"] != "valid":
                    print(f"{system} seed {seed}: {row['verdict']}: {row['why']} ({row.get('path')})", flush=True)
    print(table(rows), flush=True)
    bad = [row for row in rows if row["verdict"] not in ("valid", "known")]
    print(f"{len(bad)} of {len(rows)} runs did not end as they should; notes in {notes}", flush=True)
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
