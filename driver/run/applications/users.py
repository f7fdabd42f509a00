"""The user that an application runs as, for programs that refuse to run as root."""

from __future__ import annotations

import functools
import pwd
import subprocess
import sys
from dataclasses import dataclass

from raftmon.setup.errors import InputError
from raftmon.setup.process import user_launcher
from raftmon.setup.shipped_files import locate

_MAX_ID = 2**32 - 2


@dataclass(frozen=True, slots=True)
class UnixUser:
    """A user's name and ids."""

    name: str
    uid: int
    gid: int


def find_user(given: str | int | None, where: str) -> UnixUser | None:
    """Return the user with a name or an id, or None for root. Raises InputError, which begins with ``where``."""
    if given is None:
        return None

    text = str(given)
    is_id = text.isdecimal() and int(text) <= _MAX_ID
    try:
        entry = pwd.getpwuid(int(text)) if is_id else pwd.getpwnam(text)
        user = UnixUser(entry.pw_name, entry.pw_uid, entry.pw_gid)
    except (KeyError, ValueError):
        if not is_id:
            raise InputError(f"{where}: there is no user {text!r}: give a name such as nobody, or a user id") from None
        user = UnixUser(text, int(text), int(text))
    return user if user.uid else None


@functools.cache
def prepare_launcher(user: UnixUser) -> tuple[str, ...]:
    """Return the words before a command that runs as this user. Raises InputError if the machine forbids that."""
    launcher = (sys.executable, "-I", "-S", user_launcher.__file__, str(user.uid), str(user.gid))
    # Without this trial, a refusal would look like a crash of the application.
    trial = subprocess.run(launcher, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if trial.returncode:
        raise InputError(
            f"a program that runs as {user.name} needs a user namespace, which this machine refuses "
            f"({trial.stderr.strip()}): allow them ({locate('docs/troubleshooting.md')}), or leave the user out"
        )
    return launcher
