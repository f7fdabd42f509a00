"""Under sudo, gives the files that raftmon writes to the user who called it. Needs only the standard library."""

from __future__ import annotations

import contextlib
import os
import pwd
import stat
from collections.abc import Iterator
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.util import cache

_GENERATED = (".venv", "store", "build", "*.egg-info", ".*_cache", ".hypothesis", ".cache/*")
"""What installations, runs and tests write into a checkout, besides bytecode."""
_OTHER_HOSTS = ".cache/hosts"  # root file systems of `make hosts`, whose files must keep their owners
_SOURCES = ("adapters", "driver", "examples", "monitor", "raftmon", "setup", "tests")


def find_caller() -> tuple[int, int] | None:
    """Return the uid and gid of the user who called sudo, or None unless this process is the host's root under sudo."""
    if os.geteuid() != 0 or "SUDO_UID" not in os.environ:
        return None
    with contextlib.suppress(FileNotFoundError):  # a sandbox's outer process sees a /proc that does not list it
        maps_all_users = Path("/proc/self/uid_map").read_text().split() == ["0", "0", "4294967295"]
        if not maps_all_users:  # this is only the root of a user namespace
            return None
    return int(os.environ["SUDO_UID"]), int(os.environ.get("SUDO_GID", "-1"))


def _find_callers_checkout() -> Path | None:
    """Return the checkout if it belongs to the user who called sudo."""
    caller = find_caller()
    if caller is None or cache.CHECKOUT is None or cache.CHECKOUT.stat().st_uid != caller[0]:
        return None
    return cache.CHECKOUT


def _list_generated(checkout: Path) -> Iterator[Path]:
    """Yield the generated files and folders of a checkout. No symbolic link leads out of it."""
    for pattern in _GENERATED:
        for path in checkout.glob(pattern):
            if path != checkout / _OTHER_HOSTS and not path.parent.is_symlink():
                yield path
    for top in _SOURCES:
        if not (checkout / top).is_symlink():
            for folder, subfolders, _ in os.walk(checkout / top):
                if "__pycache__" in subfolders:
                    yield Path(folder, "__pycache__")


def hand_over_checkout() -> None:
    """Give what root has generated in the checkout to its owner, if that user called sudo. Never raises."""
    checkout = _find_callers_checkout()
    if checkout is None:
        return
    with contextlib.suppress(RaftmonError):
        own_to_caller(checkout / ".cache", alone=True)
    for path in _list_generated(checkout):
        with contextlib.suppress(RaftmonError):  # a file system without owners
            own_to_caller(path)


def become_caller() -> None:
    """Under sudo in the caller's checkout, continue as that user.

    This is for work in the background, during which the user may change or clean the checkout.
    """
    checkout = _find_callers_checkout()
    if checkout is None:
        return
    hand_over_checkout()
    owner = checkout.stat()
    with contextlib.suppress(KeyError):  # a user without an entry
        os.environ["HOME"] = pwd.getpwuid(owner.st_uid).pw_dir
    gid = int(os.environ.get("SUDO_GID", owner.st_gid))
    os.setgroups([])
    os.setgid(gid)
    os.setuid(owner.st_uid)


def own_to_caller(path: Path, *, alone: bool = False) -> None:
    """Make the user who called sudo the owner of ``path`` and, unless ``alone``, of everything in it.

    Only files that root owns are changed, through file descriptors that never follow a symbolic link. A file with
    several names is left unchanged, because one of them may belong to another user. Without root there is nothing to
    do: the user namespace maps the sandbox's root to the caller. Raises RaftmonError if the owner cannot be changed.
    """
    caller = find_caller()
    if caller is None:
        return

    uid, gid = caller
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
