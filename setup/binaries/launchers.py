"""Scripts that start an unpacked server with its unpacked libraries."""

from __future__ import annotations

import gzip
import os
import re
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import step

_LOADERS = ("usr/lib/*-linux-gnu*/ld-linux-*.so.*", "lib/*-linux-gnu*/ld-linux-*.so.*")

_JAVA = """\
#!/bin/sh
# Starts %(name)s. CLASSPATH_FIRST: what comes before its libraries. JVMFLAGS: options of the Java machine.
# MAIN: another class to start.
[ "$1" = --version ] && { echo "%(name)s %(version)s"; exec "%(java)s" -version; }
here=$(dirname "$(readlink -f "$0")")
for binding in "$here"/libs/slf4j-simple-*.jar; do first="$binding"; done  # of several SLF4J bindings the first wins
exec "%(java)s" $JVMFLAGS -cp "${CLASSPATH_FIRST:+$CLASSPATH_FIRST:}$first:$here/libs/*" "${MAIN:-%(main)s}" "$@"
"""

_RABBITMQ = """\
#!/bin/sh
# Starts the unpacked RabbitMQ on the unpacked Erlang, in the foreground; RABBITMQ_* variables say the rest.
here=$(dirname "$(readlink -f "$0")")
export PATH="$here/usr/lib/erlang/bin:$PATH"
for folder in "$here"/usr/lib/rabbitmq/lib/rabbitmq_server-*; do export RABBITMQ_HOME="$folder"; done
[ "$1" = --version ] && { echo "rabbitmq-server ${RABBITMQ_HOME##*-}"; exec erl +V; }
epmd -daemon  # Erlang's port mapper: the broker expects one
exec "$RABBITMQ_HOME/sbin/rabbitmq-server" "$@"
"""

_ERL = """\
#!/bin/sh
# Debian's erl, which finds itself wherever it was unpacked.
ROOTDIR=$(dirname "$(dirname "$(readlink -f "$0")")")
for folder in "$ROOTDIR"/erts-*/bin; do BINDIR="$folder"; done
EMU=beam
PROGNAME=erl
export ROOTDIR BINDIR EMU PROGNAME
exec "$BINDIR/erlexec" "$@"
"""

_WRAPPER_SCRIPT = """\
#!/bin/sh
# Starts the unpacked program on the libraries that were unpacked with it, including its C library.
here=$(dirname "$(readlink -f "$0")")%(up)s
%(version)sfor folder in "$here"/usr/lib/*-linux-gnu* "$here"/lib/*-linux-gnu*; do
    [ -d "$folder" ] && libraries="${libraries:+$libraries:}$folder"
done
exec "$here/loaders/%(name)s" --library-path "$libraries" --argv0 %(name)s "$here/%(program)s" "$@"
"""


def _write(folder: Path, name: str, text: str) -> None:
    path = folder / name
    path.write_text(text)
    path.chmod(0o755)


def _write_wrapper(folder: Path, name: str, program: str, version: str = "") -> None:
    """Write the script ``name``, which starts ``program`` with the dynamic loader and libraries in ``folder``.

    ``version`` is an optional line of shell code that answers ``--version``.
    """
    loader = next((path for pattern in _LOADERS for path in folder.glob(pattern)), None)
    if loader is None:
        raise RaftmonError(f"{program} was unpacked without its C library")

    # Linux names a process after the file that it executes, and Galera's scripts look for processes by name.
    link = folder / "loaders" / Path(name).name
    link.parent.mkdir(exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(".." / loader.relative_to(folder))

    up = "/.." * name.count("/")  # from the script's folder to ``folder``
    _write(folder, name, _WRAPPER_SCRIPT % {"up": up, "name": Path(name).name, "program": program, "version": version})


def _starts_with(path: Path, start: bytes) -> bool:
    with path.open("rb") as file:
        return file.read(len(start)) == start


def _wrap_programs(folder: Path, *patterns: str) -> None:
    """Replace programs by scripts that start them on the unpacked libraries, because other programs start them, too."""
    for path in [path for pattern in patterns for path in folder.glob(pattern)]:
        if path.is_file() and not path.is_symlink() and _starts_with(path, b"\x7fELF"):
            path.rename(path.with_name(f"{path.name}.elf"))
            program = str(path.relative_to(folder))
            _write_wrapper(folder, program, f"{program}.elf")


def java_launcher(folder: Path, name: str, version: str, java: Path, main: str) -> None:
    """Write the script ``name``, which starts the class ``main`` with the libraries in ``libs``."""
    _write(folder, name, _JAVA % {"name": name, "version": version, "java": java, "main": main})
    (folder / "java").symlink_to(java.parents[1])  # for the scripts of bug reports, on a host without Java


def rabbitmq_launcher(folder: Path) -> None:
    """Write the script ``rabbitmq-server``, and an ``erl`` that works in any folder."""
    erl = folder / "usr/lib/erlang/bin/erl"
    if not erl.exists():
        raise RaftmonError("Debian's Erlang was unpacked, but usr/lib/erlang has no bin/erl in it")
    _wrap_programs(folder, "usr/lib/erlang/erts-*/bin/*", "usr/lib/erlang/lib/*/priv/bin/*", "usr/bin/*")
    _write(folder, "usr/lib/erlang/bin/erl", _ERL)
    for other in folder.glob("usr/lib/erlang/erts-*/bin/erl"):  # a broker that joins a cluster starts this one
        other.unlink()
        other.symlink_to("../../bin/erl")
    _write(folder, "rabbitmq-server", _RABBITMQ)


def ovsdb_launcher(folder: Path) -> None:
    """Write the scripts ``ovsdb-server``, ``ovsdb-tool`` and ``ovs-appctl``."""
    for program in ("usr/sbin/ovsdb-server", "usr/bin/ovsdb-tool", "usr/bin/ovs-appctl"):
        _write_wrapper(folder, Path(program).name, program)


def redis_launcher(folder: Path, name: str) -> None:
    """Write the script ``redis-server`` or ``valkey-server``. With ``--sentinel`` it starts a sentinel."""
    _write_wrapper(folder, name, f"usr/bin/{name}")
    _wrap_programs(folder, "usr/bin/*-cli")


def galera_launcher(folder: Path) -> None:
    """Write the script ``mariadbd``, and create the data of a new server in ``template``, which every node copies.

    Raises RaftmonError if MariaDB's own installer fails.
    """
    _wrap_programs(folder, "usr/bin/*", "usr/sbin/*")
    _write_wrapper(folder, "mariadbd", "usr/sbin/mariadbd.elf")
    command = [
        "bash",
        str(folder / "usr/bin/mariadb-install-db"),
        "--no-defaults",
        f"--basedir={folder / 'usr'}",
        f"--datadir={folder / 'template'}",
        "--auth-root-authentication-method=normal",
        "--skip-test-db",
        "--force",
        "--innodb-log-file-size=8M",
        *(["--user=root"] if os.geteuid() == 0 else []),
    ]
    output = step(command, "make the first data of MariaDB")
    if not (folder / "template" / "ibdata1").exists():
        raise RaftmonError(f"cannot make the first data of MariaDB: {' '.join(output.split())[-800:]}")


def dqlite_launcher(folder: Path) -> None:
    """Write the script ``dqlite-demo``, whose ``--version`` prints the package's, as the program knows none."""
    changelog = gzip.decompress((folder / "usr/share/doc/go-dqlite/changelog.Debian.gz").read_bytes()).decode()
    release = re.findall(r"\d+\.\d+\.\d+", changelog)[0]
    version = f'[ "$1" = --version ] && {{ echo "dqlite-demo {release}"; exec "$0" --help >/dev/null; }}\n'
    _write_wrapper(folder, "dqlite-demo", "usr/bin/dqlite-demo", version)
