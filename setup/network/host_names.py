"""Gives each host of a sandbox its own host name (uts_namespaces(7)), and lists all of them in /etc/hosts."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path

from raftmon.setup.process.named_namespaces import UTS
from raftmon.setup.topology import Host
from raftmon.setup.util import syscalls
from raftmon.setup.util.notices import notify_once

_HOSTS_FILE = Path("/etc/hosts")
_SANDBOX_HOSTS_FILE = Path("/run/raftmon-hosts")


def extend_hosts_file(original: str, hosts: Sequence[Host]) -> str:
    """Return a hosts(5) file with these hosts. They replace real machines of the same names."""
    own_names = {host.name for host in hosts}
    lines = []
    for line in original.splitlines():
        words = line.partition("#")[0].split()
        if names := [name for name in words[1:] if name.lower() not in own_names]:
            lines.append(" ".join([words[0], *names]))
    own_lines = [f"{host.address} {host.name}" for host in hosts]
    return "\n".join([*own_lines, *lines, ""])


@contextlib.contextmanager
def name_hosts(hosts: Sequence[Host]) -> Iterator[None]:
    """Give the hosts their names during the block. Call it only in a sandbox, whose mounts are private.

    A cluster works without names, so a machine that refuses them only gets a notice.
    """
    with contextlib.ExitStack() as cleanup:
        try:
            _SANDBOX_HOSTS_FILE.write_text(extend_hosts_file(_HOSTS_FILE.read_text(errors="ignore"), hosts))
            _SANDBOX_HOSTS_FILE.chmod(0o644)  # for programs that switch to another user, whatever the umask is
            syscalls.bind_mount(_SANDBOX_HOSTS_FILE, _HOSTS_FILE)
            cleanup.callback(_restore_hosts_file)
            for host in hosts:
                UTS.create(host.namespace)
                cleanup.callback(UTS.remove, host.namespace)
                with UTS.enter(host.namespace):
                    socket.sethostname(host.name)
        except OSError as error:
            notify_once(f"all hosts share this machine's name ({error}): tell programs apart by RAFTMON_HOST")
        yield


def limit_localhost_to_ipv4() -> None:
    """Remove the IPv6 address of ``localhost`` inside ``name_hosts``, because some runtimes try no other one."""
    with contextlib.suppress(FileNotFoundError):  # the hosts have no names
        rows = [line.split() for line in _SANDBOX_HOSTS_FILE.read_text().splitlines()]
        kept = [row for row in rows if row[0] != "::1" or "localhost" not in row]
        if kept != rows:
            _SANDBOX_HOSTS_FILE.write_text("".join(f"{' '.join(row)}\n" for row in kept))


def _restore_hosts_file() -> None:
    with contextlib.suppress(OSError):  # the mount is gone if the machine's file was replaced
        syscalls.unmount(_HOSTS_FILE)
