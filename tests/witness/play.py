"""Carries out a plan. Its folder gets the nodes' logs in ``nodes``, raftmon's in ``run``, and ``output.txt``."""

from __future__ import annotations

import os
import pickle
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import TextIO

from raftmon.setup.process.sandbox import sandboxed
from tests.witness.node_logs import read_lines
from tests.witness.plans import FAULT_START_S, FAULT_STOP_S, Plan
from tests.witness.rules import MessageRule
from tests.witness.steering import PATIENCE_S, RAFTMON, PlayError, steer, write_options

_CHECKOUT = Path(__file__).parents[2]
_VERDICT_STATUSES = (0, 1, 2)  # a rewritten or repeated write makes a history invalid
_SHORT_LOG = ("--system-option", "snapshot_count=10", "--server-flag=--snapshot-catchup-entries=2")


def play(plan: Plan, etcd: Path, folder: Path) -> None:
    """Raises PlayError or SubprocessError."""
    (folder / "nodes").mkdir(parents=True)
    environment = {**os.environ, "WITNESS_FOLDER": str(folder / "nodes")}
    with (folder / "output.txt").open("w") as output:
        if plan.loopback_mtu is None:
            _play_run(plan, etcd, folder, environment, output)
        else:
            command = sandboxed([sys.executable, "-m", "tests.witness.attached"])
            job = pickle.dumps((plan, etcd, folder))
            subprocess.run(command, input=job, env=environment, cwd=_CHECKOUT, stdout=output, stderr=output, check=True)
        for data in [*folder.glob("data"), *folder.glob("run/nodes/*/data")]:
            shutil.rmtree(data)

        listing = [RAFTMON, "messages", str(folder / "run"), "--json"]
        (folder / "messages.json").write_bytes(subprocess.check_output(listing, stderr=output))
        if options := write_options(plan.select(MessageRule), folder):
            (folder / "dry_run.json").write_bytes(subprocess.check_output(listing + options, stderr=output))


def _play_run(plan: Plan, etcd: Path, folder: Path, environment: dict[str, str], output: TextIO) -> None:
    command = [RAFTMON, "run", f"--server={etcd}", f"--store={folder / 'store'}", "--name=witness"]
    command += [f"--seed={plan.seed}", f"--nodes={plan.nodes}", f"--duration={plan.seconds}", f"--rate={plan.rate}"]
    command += ["--fault", f"{plan.fault}@{FAULT_START_S}s..{FAULT_STOP_S}s" if plan.fault else "none"]
    if plan.value_bytes:
        command += ["--workload=uniform", f"--workload-option=payload_size={plan.value_bytes}"]
    if plan.sends_snapshots:
        command += _SHORT_LOG
    command += write_options(list(plan.rules), folder)

    with subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process:
        try:
            steer(plan, folder, _await_workload(process, folder))
            if process.wait(PATIENCE_S) not in _VERDICT_STATUSES:
                raise PlayError(f"raftmon ended with status {process.returncode}")
        finally:
            process.kill()


def _await_workload(process: subprocess.Popen[bytes], folder: Path) -> int:
    """Link ``run`` to the run's folder, and return the time at which its clients begin."""
    while process.poll() is None:
        for path in folder.glob("store/witness/[0-9]*/events.jsonl"):
            for event in read_lines(path):
                if event["event"] == "workload began":
                    (folder / "run").symlink_to(path.parent.relative_to(folder))
                    return event["begin_ns"]
        time.sleep(0.05)
    raise PlayError(f"raftmon ended with status {process.returncode} before its clients began")
