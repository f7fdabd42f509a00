"""``python -I -S user_launcher.py UID GID COMMAND…`` executes a command that sees these ids instead of root's.

A sandbox without root has only one user, so setuid(2) cannot work there. Instead, the command gets a nested user
namespace in which root and the user have swapped their ids (user_namespaces(7)). It thus owns raftmon's files, and
keeps raftmon's access to all others, such as the home folder of sudo's caller. Only the standard library is used.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys

_CLONE_NEWUSER = 0x10000000
_CAPABILITY_VERSION_3 = 0x20080522
_CAP_DAC_OVERRIDE = 1
_PR_SET_SECUREBITS = 28
_SECBIT_NO_SETUID_FIXUP = 4
_PR_CAP_AMBIENT = 47
_PR_CAP_AMBIENT_RAISE = 2
_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def swap_with_root(parent_map: str, new_id: int) -> str:
    """Return a child namespace's uid_map or gid_map. It has the parent's ids, with 0 and ``new_id`` swapped."""
    rows = [(new_id, 0, 1)]
    for line in parent_map.splitlines():
        first, _, count = map(int, line.split())
        ids = range(max(first, 1), first + count)
        unchanged = [ids]
        if new_id in ids:
            rows.append((0, new_id, 1))
            unchanged = [range(ids.start, new_id), range(new_id + 1, ids.stop)]
        rows += [(part.start, part.start, part.stop - part.start) for part in unchanged if part]
    return "".join(f"{inner} {outer} {count}\n" for inner, outer, count in rows)


def _write_maps(pid: int, uid: int, gid: int) -> None:
    for name, new_id in (("uid_map", uid), ("gid_map", gid)):
        with open(f"/proc/self/{name}") as own_map, open(f"/proc/{pid}/{name}", "w") as child_map:
            child_map.write(swap_with_root(own_map.read(), new_id))


def _enter_user_namespace(uid: int, gid: int) -> None:
    """Move this process into the namespace. Only a process outside may map several ids, so a child does that."""
    reader, writer = os.pipe()
    mapper = os.fork()
    if mapper == 0:
        os.close(writer)
        try:
            if os.read(reader, 1):
                _write_maps(os.getppid(), uid, gid)
        except OSError as error:
            os._exit(error.errno or 1)
        os._exit(0)

    _check(_libc.unshare(_CLONE_NEWUSER))
    os.write(writer, b".")
    if code := os.waitstatus_to_exitcode(os.waitpid(mapper, 0)[1]):
        raise OSError(code, os.strerror(code))


def _keep_file_access() -> None:
    """Let CAP_DAC_OVERRIDE survive exec, and count for access(2). See capabilities(7)."""
    _check(_libc.prctl(_PR_SET_SECUREBITS, _SECBIT_NO_SETUID_FIXUP, 0, 0, 0))
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    effective = permitted = inheritable = 1 << _CAP_DAC_OVERRIDE
    _check(_libc.capset(header, (ctypes.c_uint32 * 6)(effective, permitted, inheritable)))
    _check(_libc.prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, _CAP_DAC_OVERRIDE, 0, 0))


def main(uid: str, gid: str, *command: str) -> None:
    """Replace this process by the command. Without a command, only try whether the machine allows the namespace."""
    try:
        _enter_user_namespace(int(uid), int(gid))
        _keep_file_access()
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them for itself
            signal.signal(number, signal.SIG_DFL)
        if command:
            os.execvp(command[0], command)
    except OSError as error:
        sys.exit(error.strerror)


if __name__ == "__main__":
    main(*sys.argv[1:])
