"""The sandbox: new user (unless root), network, mount and pid namespaces that end together.

``enter()`` returns inside the sandbox. Usually it returns in a fork of this process, which has already imported
everything. If other threads prevent that, it executes the command again. In both cases, the pid that the user sees
becomes the sandbox's outer process. SIGKILL to it ends everything inside. SIGINT, SIGTERM and SIGHUP reach the command,
once each.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Sequence
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process import sandbox_init


def inside() -> bool:
    """Whether this process runs in a sandbox.

    The marker in the environment may be left over from another one, so it must equal that in the sandbox's /run.
    """
    token = os.environ.get(sandbox_init.MARKER_VARIABLE)
    try:
        return bool(token) and Path(sandbox_init.MARKER_FILE).read_text() == token
    except OSError:
        return False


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

    # Only a process with a single thread can create the namespaces.
    if argv is None and len(os.listdir("/proc/self/task")) == 1:
        sys.stdout.flush()
        sys.stderr.flush()
        status = sandbox_init.fork_inside()
        if status is not None:
            os._exit(status)  # the process inside has done all the work
        return

    command = sandboxed([sys.executable, *sys.orig_argv[1:]] if argv is None else argv)
    sys.stdout.flush()
    sys.stderr.flush()
    try:
        os.execv(command[0], command)
    except OSError as error:
        raise RaftmonError(f"cannot execute {command[0]} to enter the sandbox: {error.strerror}") from error


def own_to_caller(path: Path, *, alone: bool = False) -> None:
    """Make the user who called sudo the owner of ``path`` and, unless ``alone``, of everything in it.

    Only files that root owns are changed, through file descriptors that never follow a symbolic link. A file with
    several names is left unchanged, because one of them may belong to another user. Without root there is nothing to
    do: the user namespace maps the sandbox's root to the caller. Raises RaftmonError if the owner cannot be changed.
    """
    if os.geteuid() != 0 or "SUDO_UID" not in os.environ:
        return
    maps_all_users = Path("/proc/self/uid_map").read_text().split() == ["0", "0", "4294967295"]
    if not maps_all_users:  # this is only the root of a user namespace
        return

    uid = int(os.environ["SUDO_UID"])
    gid = int(os.environ.get("SUDO_GID", "-1"))
    try:
        parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise RaftmonError(f"cannot give {path} to user {uid}, who called sudo: {error.strerror}") from error

    try:
        if not alone and stat.S_ISDIR(os.stat(path.name, dir_fd=parent, follow_symlinks=False).st_mode):
            _change_owner_of_contents(path.name, parent, uid, gid)
        _change_owner(path.name, parent, uid, gid)
    except FileNotFoundError:
        return  # removed meanwhile
    except OSError as error:
        raise RaftmonError(f"cannot give {path} to user {uid}, who called sudo: {error.strerror}") from error
    finally:
        os.close(parent)


def _change_owner_of_contents(name: str, parent: int, uid: int, gid: int) -> None:
    """Change the owner of everything in the folder ``name`` under the descriptor ``parent``. No link is followed."""
    top = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    try:
        for _, folders, files, folder_fd in os.fwalk(".", dir_fd=top, follow_symlinks=False):
            for entry in (*folders, *files):
                _change_owner(entry, folder_fd, uid, gid)
    finally:
        os.close(top)


def _change_owner(name: str, folder: int, uid: int, gid: int) -> None:
    status = os.stat(name, dir_fd=folder, follow_symlinks=False)
    has_other_names = status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode)
    if status.st_uid == 0 and not has_other_names:
        os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)
