"""A release of Kafka from its jars: a launcher, a cluster's first metadata, a class archive, Python's client libraries.

All of it is made once, when the release is installed, so that a run starts Java machines for its nodes alone, and those
in a bit more than half the time.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
from pathlib import Path

from raftmon.setup.binaries.unpack import wheel
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import step
from raftmon.setup.util.notices import announce
from raftmon.setup.util.temporary_folder import temporary_folder
from raftmon.setup.util.waiting import until

CLUSTER = "cmFmdG1vbi1yYWZ0bW9uLQ"
"""The cluster's id, as Kafka writes ids: 16 bytes in base64."""
FIRST_METADATA = "first-metadata"
LIBRARIES = "python"
JAVA = "java"
"""A link to the Java runtime that it was installed with."""
_WHEELS = ("confluent-kafka>=2.6", "jpype1>=1.5")
_ARCHIVE = "kafka.jsa"
_LONGEST_START_S = 300.0  # on a busy machine
_LONGEST_DUMP_S = 60.0
_STARTED = b"Kafka Server started"

_LAUNCHER = """\
#!/bin/sh
# Starts a Kafka server: kafka /path/to/server.properties. JVMFLAGS: options of the Java machine.
# MAIN: another class to start.
[ "$1" = --version ] && { echo "%(name)s %(version)s"; exec "%(java)s" -version; }
LC_ALL=C
cd "$(dirname "$(readlink -f "$0")")" || exit 1
for jar in libs/*.jar; do classpath="${classpath:+$classpath:}$jar"; done  # as the class archive knows them
[ -f kafka.jsa ] && archive=-XX:SharedArchiveFile=kafka.jsa
exec "%(java)s" $archive $JVMFLAGS -Dlog4j2.configurationFile=log4j2.yaml -cp "$classpath" "${MAIN:-%(main)s}" "$@"
"""

_LOGGING = """\
Configuration:
  status: warn
  Appenders:
    Console: {name: O, target: SYSTEM_OUT, PatternLayout: {pattern: "[%d] %p %m (%c{1})%n"}}
  Loggers:
    Root: {level: INFO, AppenderRef: {ref: O}}
    Logger: [{name: org.apache.kafka.common.config, level: WARN}, {name: kafka.server.KafkaConfig, level: WARN}]
"""

_ALONE = """\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:%(controller)d
listeners=PLAINTEXT://127.0.0.1:%(broker)d,CONTROLLER://127.0.0.1:%(controller)d
controller.listener.names=CONTROLLER
offsets.topic.replication.factor=1
log.dirs=%(data)s
"""


def kafka_release(folder: Path, name: str, version: str, java: Path, main: str) -> None:
    """Make a release of the jars in ``folder/libs``. Raises RaftmonError."""
    launcher = folder / name
    launcher.write_text(_LAUNCHER % {"name": name, "version": version, "java": java, "main": main})
    launcher.chmod(0o755)
    (folder / JAVA).symlink_to(java.parents[1])
    (folder / "log4j2.yaml").write_text(_LOGGING)

    libraries = folder / LIBRARIES
    libraries.mkdir()
    for requirement in _WHEELS:
        wheel(libraries, requirement)

    # Format a storage once. Nodes copy its metadata, so that they need no JVM for formatting.
    with temporary_folder(".build-", folder) as work:
        data = work / "data"
        settings = work / "server.properties"
        ports = dict(zip(("broker", "controller"), _free_ports(2), strict=True))
        settings.write_text(_ALONE % {"data": data, **ports})
        format_command: list[str | Path] = [
            "env",
            "MAIN=kafka.tools.StorageTool",
            launcher,
            "format",
            "-t",
            CLUSTER,
            "-c",
            settings,
        ]
        step(format_command, f"make the first metadata of {name} {version}", work)
        template = folder / FIRST_METADATA
        shutil.copytree(data, template, ignore=shutil.ignore_patterns("meta.properties", "*.lock"))

        announce(f"starting {name} {version} once, so that it starts faster later")
        _archive_classes(launcher, settings, work / "log")


def _free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for listener in sockets:
            listener.bind(("127.0.0.1", 0))
        return [listener.getsockname()[1] for listener in sockets]


def _archive_classes(launcher: Path, settings: Path, log: Path) -> None:
    """Start and stop one server, whose JVM archives its loaded classes on exit (JEP 350) for faster starts.

    Raises RaftmonError if the server does not start. A missing archive is not an error.
    """
    environment = {**os.environ, "JVMFLAGS": f"-XX:ArchiveClassesAtExit={_ARCHIVE} -XX:TieredStopAtLevel=1"}
    with log.open("wb") as out:
        server = subprocess.Popen(
            [launcher, settings], env=environment, stdout=out, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL
        )

    try:
        until(lambda: _STARTED in log.read_bytes() or server.poll() is not None, _LONGEST_START_S, 0.1)
        server.send_signal(signal.SIGTERM)
        server.wait(_LONGEST_DUMP_S)
    except subprocess.TimeoutExpired:
        (launcher.parent / _ARCHIVE).unlink(missing_ok=True)
    finally:
        if server.poll() is None:
            server.kill()
            server.wait()

    if _STARTED not in log.read_bytes():
        last_line = log.read_bytes().decode(errors="replace").strip().splitlines()[-1:]
        raise RaftmonError(
            f"the server that was fetched does not start: {' '.join(last_line)[:400] or 'it said nothing'}"
        )
