"""The sandbox: new user (unless root), network, mount and pid namespaces that end together.

``enter()`` returns inside the sandbox. Usually it returns in a fork of this process, which has already imported
everything. If other threads prevent that, it executes the command again. In both cases, the pid that the user sees
becomes the sandbox's outer process. SIGKILL to it ends everything inside. SIGINT, SIGTERM and SIGHUP reach the command,
once each.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process import sandbox_init
from raftmon.setup.process.ownership import hand_over_checkout
from raftmon.setup.process.ownership import own_to_caller as own_to_caller


def inside() -> bool:
    """Whether this process runs in a sandbox.

    The marker in the environment may be left over from another one, so it must equal that in the sandbox's /run.
    """
    token = os.environ.get(sandbox_init.MARKER_VARIABLE)
    try:
        return bool(token) and Path(sandbox_init.MARKER_FILE).read_text() == token
    except OSError:
        return False


def keep_visible(path: Path) -> None:
    """Let later sandboxes see a path below /run, of which they otherwise have a private and empty version."""
    if folders := sandbox_init.find_run_folders([os.path.abspath(path)]):
        kept = os.environ.get(sandbox_init.KEPT_VARIABLE, "").split(os.pathsep)
        os.environ[sandbox_init.KEPT_VARIABLE] = os.pathsep.join(sorted({*kept, *folders}))


def is_private(path: Path) -> bool:
    """Whether this process runs in a sandbox, and what it creates at ``path`` would end with that sandbox."""
    if not inside():
        return False
    resolved = Path(os.path.realpath(path))
    existing = next(filter(os.path.exists, [resolved, *resolved.parents]))
    return existing.stat().st_dev == os.stat(sandbox_init.MARKER_FILE).st_dev


def sandboxed(argv: Sequence[str]) -> list[str]:
    """Return the argument vector that runs ``argv`` in its own sandbox, for subprocess or exec."""
    return [sys.executable, "-I", "-S", sandbox_init.__file__, "--", *argv]


def enter(argv: Sequence[str] | None = None) -> None:
    """Return inside a sandbox. If this process is not in one, a new sandbox runs this command, or ``argv``.

    Call it before threads hold anything: if there are other threads, the command is executed again. The environment,
    the working directory and open standard streams are passed on. Raises RaftmonError if Python cannot be executed. If
    the machine forbids sandboxes, the sandbox itself reports that, with exit status 70.
    """
    if inside():
        return

    sys.stdout.flush()
    sys.stderr.flush()
    # Only a process with a single thread can create the namespaces.
    if argv is None and len(os.listdir("/proc/self/task")) == 1:
        status = sandbox_init.fork_inside(answers_ctrl_z=True)
        if status is not None:
            hand_over_checkout()  # the process inside may have been killed before it could
            os._exit(status)  # the process inside has done all the work
        return

    command = sandboxed([sys.executable, *sys.orig_argv[1:]] if argv is None else argv)
    try:
        os.execv(command[0], command)
    except OSError as error:
        raise RaftmonError(f"cannot execute {command[0]} to enter the sandbox: {error.strerror}") from error
