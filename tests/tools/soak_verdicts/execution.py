"""Executes a plan with a raftmon, and keeps what the checks need beside the run."""

from __future__ import annotations

import functools
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from raftmon.setup.process.python_child import end_with_parent, module_command
from tests.tools.soak_verdicts.commands import ENVIRONMENT, PATIENCE_S, call_in_fork, call_program
from tests.tools.soak_verdicts.outputs import Outputs, Printed, collect_outputs
from tests.tools.soak_verdicts.plans import Injection, Plan
from tests.tools.soak_verdicts.processes import ProcessWatcher, Stretch

OBSERVED = "observed.json"
_LOOK_EVERY_S = 0.1


def execute(raftmon: Sequence[str] | None, plan: Plan, store: Path) -> None:
    """Run a plan in the folder ``store``, and save there what raftmon says and what became of the nodes' processes.

    ``raftmon`` is a command line. None stands for this checkout.
    """
    shutil.rmtree(store, ignore_errors=True)
    store.mkdir(parents=True)
    for name, source in plan.write_sources().items():
        (store / name).write_text(source)
    watchers: dict[int, ProcessWatcher] = {}

    def look(pid: int) -> None:
        if pid not in watchers:
            watchers[pid] = ProcessWatcher(pid)
        watchers[pid].look()

    run = run_to_end(raftmon, plan.list_arguments(store), store, plan.duration_s, look)
    call = functools.partial(call_program, raftmon) if raftmon else call_in_fork
    outputs = collect_outputs(call, run, find_folder(store))
    plan = replace(plan, rules=tuple(_add_times_of_acts(rule, store) for rule in plan.rules))
    stretches = [stretch for watcher in watchers.values() for stretch in watcher.stretches]
    observed = {"plan": plan.to_json(), "outputs": asdict(outputs), "stretches": stretches}
    (store / OBSERVED).write_text(json.dumps(observed))


def run_to_end(
    raftmon: Sequence[str] | None, arguments: Sequence[str], store: Path, duration_s: float, look: Callable[[int], None]
) -> Printed:
    """Execute ``raftmon run`` in the folder ``store``. Meanwhile, call ``look`` with its process id again and again."""
    command = [*(raftmon or module_command("raftmon.driver.cli")), "run", "--store", str(store), *arguments]
    deadline_s = time.monotonic() + duration_s + PATIENCE_S
    with (store / "run.txt").open("w") as output:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=os.environ | ENVIRONMENT,
            preexec_fn=end_with_parent,
            start_new_session=True,  # Linux shares the CPU by session, so one run's start does not starve the others
        )
        while process.poll() is None:
            look(process.pid)
            time.sleep(_LOOK_EVERY_S)
            if time.monotonic() > deadline_s:
                process.kill()
    for data in store.glob("latest/nodes/*/data"):
        shutil.rmtree(data, ignore_errors=True)
    return Printed(process.returncode, (store / "run.txt").read_text())


def _add_times_of_acts(rule: Injection, store: Path) -> Injection:
    """Return a rule with what its Python file saved, if it has one."""
    saved = store / f"{rule.name}.json"
    return replace(rule, acted_ns=tuple(json.loads(saved.read_text()))) if saved.exists() else rule


def find_folder(store: Path) -> Path | None:
    """Return the folder of the run in ``store``, or None if it left none."""
    return (store / "latest").resolve() if (store / "latest").exists() else None


def read_observations(store: Path) -> tuple[Plan, Outputs, list[Stretch]]:
    """Return what ``execute`` saved."""
    observed = json.loads((store / OBSERVED).read_bytes())
    stretches = [Stretch(*row) for row in observed["stretches"]]
    return Plan.from_json(observed["plan"]), Outputs.from_json(observed["outputs"]), stretches
