"""Record generated runs: ``python -m tests.bench.diagnosis.generated.record FOLDER --seed 1000 --runs 50``.

Each seed gets a folder with its captures and the run's evidence. Seeds that FOLDER already has are not run again.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

import msgspec

from tests.bench.diagnosis.generated import tcpdump_fault
from tests.bench.diagnosis.generated.evidence import OBSERVED, Evidence
from tests.bench.diagnosis.generated.plans import PEER_PORTS, Plan, draw_plan
from tests.bench.diagnosis.generated.truth import FILE
from tests.tools.soak_verdicts.execution import run_to_end
from tests.tools.soak_verdicts.processes import ProcessWatcher

_MEMORY = Path("/dev/shm")
"""The members' data are here, so that the machine's disk adds no trouble."""
_EVIDENCE = ("config.json", "events.jsonl", "results.json")


def record(plan: Plan, folder: Path, scratch: Path = _MEMORY) -> None:
    """Execute a plan below ``scratch``, and put its captures and evidence into a new folder."""
    watchers: dict[int, ProcessWatcher] = {}
    with tempfile.TemporaryDirectory(dir=scratch) as name:
        store, kept = Path(name), Path(name, "kept")
        kept.mkdir()
        options = f"folder={kept},port={PEER_PORTS[plan.system]}"
        capture = f"{tcpdump_fault.__file__}({options})@{plan.capture_s[0]}s..{plan.capture_s[1]}s"
        arguments = ["--transparent", "--no-record", "--allow-crash", "--rate", "10", "--seed", str(plan.seed)]
        arguments += ["--system", plan.system, "--nodes", str(plan.nodes), "--duration", str(plan.duration_s)]
        arguments += ["--system-option", "tls=peers"] * plan.has_tls
        arguments += [f"--fault={fault}" for fault in (capture, *plan.faults)]
        run_to_end(
            None, arguments, store, plan.duration_s, lambda pid: watchers.setdefault(pid, ProcessWatcher(pid)).look()
        )

        stretches = [stretch for watcher in watchers.values() for stretch in watcher.stretches]
        (kept / OBSERVED).write_text(json.dumps({"plan": asdict(plan), "stretches": stretches}))
        for file in (store / "run.txt", *(store / "latest" / name for name in _EVIDENCE)):
            if file.exists():
                shutil.copy(file, kept)
        for log in store.glob("latest/nodes/*/stdout.log"):
            shutil.copy(log, kept / f"{log.parent.name}.log")
        shutil.copytree(kept, folder)


def add_truth(folder: Path) -> None:
    """Write the truth of a recorded run. A run that failed gets none, and so none of its captures counts."""
    try:
        truth = Evidence(folder).derive_truth()
    except FileNotFoundError:
        print(f"{folder.name}: the run failed: see {folder / 'run.txt'}")
        return
    (folder / FILE).write_bytes(msgspec.json.encode(truth))
    print(f"{truth.plan}: {len(truth.captures)} captures", flush=True)


def _complete(plan: Plan, folder: Path) -> None:
    if not folder.exists():
        record(plan, folder)
    add_truth(folder)


def main() -> int:
    """Record the missing seeds, and derive the truth of all again."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seed", type=int, default=1, help="the first")
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--jobs", type=int, default=3, help="clusters at a time")
    parser.add_argument("--list", action="store_true", help="only print the plans")
    arguments = parser.parse_args()

    plans = [draw_plan(seed) for seed in range(arguments.seed, arguments.seed + arguments.runs)]
    if arguments.list:
        print(*plans, sep="\n")
        return 0
    with ThreadPoolExecutor(arguments.jobs) as pool:
        list(pool.map(lambda plan: _complete(plan, arguments.folder / str(plan.seed)), plans))
    return 0


if __name__ == "__main__":
    sys.exit(main())
