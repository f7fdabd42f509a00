"""Starts the runs of a benchmark, as the current user or as another, and compares their operations."""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.fidelity import count_queue_drops
from raftmon.setup.errors import EXIT_UNKNOWN

_PATIENCE_S = 300
_SMALL_SOCKETS = Path(__file__).parents[1] / "tools" / "small_sockets.c"


class Account(NamedTuple):
    """The user who starts a run, and the ``net.core.rmem_max`` that is imitated, if any.

    With such a limit, root stands for an ordinary user on a kernel that forwards that user's packets.
    """

    user: pwd.struct_passwd
    socket_bytes: int | None = None


class Outcome(NamedTuple):
    """The successful operations of one run, in all or per second, and whether the monitor said that it limited them."""

    operations: float
    is_limited: bool


def run_as(account: Account, raftmon: Path, options: Sequence[object], folder: str) -> tuple[RunFolder, str]:
    """Run etcd without faults in ``folder``. Return the run, and a line about its monitor. Exit if it fails."""
    command = [str(raftmon.absolute()), "run", "--fault", "none", "--store", "store", *map(str, options)]
    environment = dict(os.environ)
    user = account.user
    if user.pw_uid != os.geteuid():
        shutil.chown(folder, user.pw_uid, user.pw_gid)
        command = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", *command]
        environment = {"PATH": os.environ["PATH"], "HOME": folder}
    if account.socket_bytes:
        library = environment["LD_PRELOAD"] = f"{folder}/small_sockets.so"
        compiler = ["gcc", "-O", "-shared", "-fPIC", f"-DLIMIT_BYTES={account.socket_bytes}"]
        subprocess.run([*compiler, "-o", library, _SMALL_SOCKETS], check=True)

    ended = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=_PATIENCE_S)
    if ended.returncode not in (0, EXIT_UNKNOWN):  # a monitor that loses packets makes the verdict unknown
        raise SystemExit(f"{' '.join(command)} ended with {ended.returncode}:\n{ended.stdout[-2000:]}{ended.stderr}")

    run = RunFolder(Path(folder, "store", "latest"))
    counters = Recording(run).counters
    facts = [f"{counters.packets - counters.passed:,} of {counters.packets:,} queued"]
    if counters.load:
        facts.append(f"up to {counters.load.busy_most:.0%} busy")
    if dropped := count_queue_drops(counters):
        facts.append(f"{dropped:,} dropped by the queue")
    if not counters.compiled:
        facts.append("not compiled")
    if ended.returncode:
        facts.append("verdict unknown")
    return run, ", ".join(facts)


def format_share(outcomes: Sequence[Outcome], baselines: Sequence[Outcome]) -> str:
    """Return a cell of the table. Both lists have one outcome for each round."""
    total = sum(outcome.operations for outcome in outcomes) / sum(outcome.operations for outcome in baselines)
    shares = [outcome.operations / baseline.operations for outcome, baseline in zip(outcomes, baselines, strict=True)]
    star = r" \*" if any(outcome.is_limited for outcome in outcomes) else ""
    return f"{total:.2f} ({min(shares):.2f} to {max(shares):.2f}){star}"
