"""Adapter for OVSDB, Open vSwitch's database, with a clustered database of one table of keys and values.

It is replicated by Raft. A transaction that only reads is answered by the node alone, and may be stale. Therefore each
read increments a counter in the same transaction, which makes it linearizable. ``reads=local`` uses plain reads.

Each JSON-RPC request (RFC 7047) is sent once. But a node executes a transaction again if it has heard of no result for
two election timers, although the first execution may be committed. So the client hangs up before that, which cancels
the repetition, and the outcome is unknown.

The node's control socket is in its folder. Its path may be too long for a socket address, so it is opened through
``/proc/self/fd``.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import re
import shlex
import socket
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.base import Client, Definite, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.clients.tcp import RequestClient
from raftmon.adapters.options import Options, configured, program
from raftmon.adapters.outcomes import Row, raise_outcome
from raftmon.adapters.polling import ask_client, ask_until, await_member, serves
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host, Topology, node_at

_TIME = re.compile(rb"^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3})Z\|")
_SERVER = re.compile(r"^\s+[0-9a-f]{4} \(([0-9a-f]{4}) at tcp:(\S+?)\)", re.MULTILINE)
_TAIL_BYTES = 1 << 16


def control(folder: Path, method: str, *arguments: str, timeout_s: float) -> str:
    """Return the response to a method of the node that runs in ``folder``. Raises RaftmonError."""
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(timeout_s)
            # The path of a UNIX socket is limited to 108 bytes, which a run's folder may exceed.
            descriptor = os.open(folder, os.O_PATH | os.O_DIRECTORY)
            try:
                connection.connect(f"/proc/self/fd/{descriptor}/control.sock")
            finally:
                os.close(descriptor)
            connection.sendall(json.dumps({"id": 0, "method": method, "params": list(arguments)}).encode())
            response = _receive_json(connection, method)
    except OSError as error:
        raise RaftmonError(f"no answer to {method} from the control socket in {folder}: {error}") from error

    if response.get("error"):
        raise RaftmonError(f"ovsdb-server refused {method}: {str(response['error']).strip()}")
    return str(response.get("result") or "").strip()


def _receive_json(connection: socket.socket, method: str) -> Any:
    """Return the response to ``method``. It has no delimiter, so this reads until the text is complete JSON."""
    text = ""
    while data := connection.recv(1 << 16):
        text += data.decode("utf-8", "replace")
        with contextlib.suppress(json.JSONDecodeError):
            return json.loads(text)
    raise RaftmonError(f"ovsdb-server ended the answer to {method}")


def servers_in(status: str) -> dict[str, str]:
    """Return ``address:port`` -> short id of each server listed by ``cluster/status``."""
    _, _, listed = status.partition("\nServers:\n")
    return {address: server for server, address in _SERVER.findall(listed)}


def last_log_time(log: Path, behind: int) -> float | None:
    """Return the time (UNIX, s) of the last line in ovsdb-server's log after an offset, or None if there is none."""
    try:
        with log.open("rb") as file:
            file.seek(max(behind, log.stat().st_size - _TAIL_BYTES))
            lines = file.read().splitlines()
    except OSError:
        return None
    for line in reversed(lines):
        if match := _TIME.match(line):
            return datetime.fromisoformat(match[1].decode()).replace(tzinfo=UTC).timestamp()
    return None


DATABASE = "raftmon"
FENCE: dict[str, Any] = {"op": "mutate", "table": "fence", "where": [], "mutations": [["n", "+=", 1]]}
"""Makes a transaction change something, so that it goes through the log. Otherwise a node answers it by itself."""
_DECODER = json.JSONDecoder()
_WAITED_TIMERS = 1.9  # a node repeats a transaction after 2

OUTCOMES = (
    Row("constraint violation", "", True, "RFC 7047, 4.1.3: the transaction was aborted"),
    Row("referential integrity violation", "", True, "RFC 7047, 4.1.3: the transaction was aborted"),
    # No mismatch: an aborted transaction never reaches the log, so the node may have compared an older value.
    Row("timed out", "", True, "a wait of the transaction was not met: it was aborted", is_conflict=True),
    Row("unknown database", "", True, "the node has no such database yet"),
    Row("permission error", "", True, "refused"),
)


class OvsdbClient(RequestClient):
    """Client for reads, writes and cas on one node. It connects for the first request, and again after any failure."""

    def __init__(
        self, address: tuple[str, int], timeout_s: float, *, local_reads: bool = False, election_s: float = math.inf
    ) -> None:
        super().__init__(address, timeout_s)
        self._max_change_s = _WAITED_TIMERS * election_s
        self._local_reads = local_reads

    def read(self, key: str) -> Any:
        select: dict[str, Any] = {"op": "select", "table": "kv", "where": _where_key(key), "columns": ["value"]}
        steps = [select] if self._local_reads else [FENCE, select]
        rows = self.transact(DATABASE, steps, read=True)[-1]["rows"]
        return orjson.loads(rows[0]["value"]) if rows else None

    def write(self, key: str, value: Any) -> None:
        """See ``Client``. Replace the row of ``key``."""
        row = {"key": key, "value": orjson.dumps(value).decode()}
        self.transact(
            DATABASE,
            [{"op": "delete", "table": "kv", "where": _where_key(key)}, {"op": "insert", "table": "kv", "row": row}],
        )

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. One transaction checks the value (``wait`` without a timeout), and sets the new one."""
        rows = [] if expected is None else [{"value": orjson.dumps(expected).decode()}]
        wait = {
            "op": "wait",
            "table": "kv",
            "where": _where_key(key),
            "columns": ["value"],
            "until": "==",
            "rows": rows,
            "timeout": 0,
        }
        value = orjson.dumps(new).decode()
        change: dict[str, Any] = {"op": "update", "table": "kv", "where": _where_key(key), "row": {"value": value}}
        if expected is None:
            change = {"op": "insert", "table": "kv", "row": {"key": key, "value": value}}
        self.transact(DATABASE, [wait, change])

    def make_fence(self) -> None:
        """Insert the counter for linearizable reads, unless it exists."""
        wait = {"op": "wait", "table": "fence", "where": [], "columns": ["n"], "until": "==", "rows": [], "timeout": 0}
        with contextlib.suppress(Definite):
            self.transact(DATABASE, [wait, {"op": "insert", "table": "fence", "row": {"n": 0}}])

    def cluster(self) -> dict[str, Any]:
        """Return the row of the node's database ``_Server`` about the cluster: leader, connected, index, cid, sid."""
        where = [["name", "==", DATABASE]]
        rows = self.transact("_Server", [{"op": "select", "table": "Database", "where": where}], read=True)[0]["rows"]
        return dict(rows[0]) if rows else {}

    def everything(self) -> dict[str, Any]:
        """Return all keys and values of this node."""
        select = {"op": "select", "table": "kv", "where": [], "columns": ["key", "value"]}
        rows = self.transact(DATABASE, [select], read=True)[0]["rows"]
        return {row["key"]: orjson.loads(row["value"]) for row in rows}

    def transact(self, database: str, steps: list[dict[str, Any]], *, read: bool = False) -> list[dict[str, Any]]:
        """Return the results of a transaction's operations. Raises Definite or Indefinite if it failed."""
        request = {"method": "transact", "params": [database, *steps]}
        response = self._exchange(request, read=read, max_wait_s=math.inf if read else self._max_change_s)
        error = response.get("error")
        results = response.get("result") or []
        # Either one operation fails, or the request as a whole. An error is an object or a plain text.
        failed_operations = [result for result in results if isinstance(result, dict) and result.get("error")]
        failure = failed_operations[0] if failed_operations else error
        if failure:
            if not isinstance(failure, dict):
                failure = {"error": failure}
            code = str(failure.get("error", ""))
            raise_outcome(OUTCOMES, code, str(failure.get("details", "")), read=read, cause=OSError(code))
        return [result for result in results if isinstance(result, dict)]

    def _next(self) -> dict[str, Any] | None:
        """Remove the first JSON message from the buffer, and return it. Return None if it is incomplete."""
        text = self._buffer.decode("latin-1")  # one character per byte, so that offsets are equal
        try:
            _, stop = _DECODER.raw_decode(text)
        except json.JSONDecodeError:
            return None
        message = self._buffer[:stop]
        self._buffer = self._buffer[stop:].lstrip()
        return dict(orjson.loads(message))

    def _unasked(self, message: dict[str, Any]) -> bytes:
        """Answer the server's request whether the client is still there."""
        if message.get("method") != "echo":
            return b""
        return orjson.dumps({"id": message.get("id"), "result": message.get("params"), "error": None})


def _where_key(key: str) -> list[list[str]]:
    return [["key", "==", key]]


CLIENT_PORT = 6640
PEER_PORT = 6643
_ASK_AGAIN_S = 0.1
_LINE_S = 1.0

SCHEMA = {
    "name": DATABASE,
    "version": "1.0.0",
    "tables": {
        "kv": {
            "columns": {"key": {"type": "string"}, "value": {"type": "string"}},
            "indexes": [["key"]],
            "isRoot": True,
        },
        "things": {
            "columns": {
                "name": {"type": "string"},
                "numbers": {"type": {"key": "integer", "min": 0, "max": "unlimited"}},
                "options": {"type": {"key": "string", "value": "string", "min": 0, "max": "unlimited"}},
            },
            "indexes": [["name"]],
            "isRoot": True,
        },
        "fence": {"columns": {"n": {"type": "integer"}}, "isRoot": True, "maxRows": 1},
    },
}

_START = """\
[ -e {db} ] || {tool} {make} || exit 1
exec {server} --remote=ptcp:{port}:{address} --unixctl={folder}/control.sock --no-chdir --log-file={folder}/ovsdb.log \
-vconsole:off -vfile:info {flags} {db}
"""


class OvsdbAdapter:
    """A cluster of ovsdb-servers.

    Options: ``server`` (path of the launcher that ``raftmon servers install ovsdb`` creates, with ``ovsdb-tool`` next
    to it), ``server_flags``, ``election_ms`` (the cluster's election timer; default 1000), ``reads`` (``linearizable``
    or ``local``).

    ovsdb-server listens on the same address by which its peers know it, so its runs are always *transparent*.
    """

    name = "ovsdb"
    needs_majority = True
    transparent = True
    joins_running = True
    client_port = CLIENT_PORT
    client_class = clients_are(OvsdbClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.server_flags(written="log-file|pidfile|unixctl", unanchored=".*")
        self._election_ms = given.number("election_ms", 1000, least=100, most=600_000)
        self._local_reads = given.choice("reads", "linearizable", "local") == "local"
        given.done()
        timer_s = (self._election_ms or 0) / 1000
        self.raft_traits = RaftTraits(
            election_timeout_s=(timer_s, timer_s + 1.0),
            check_quorum=True,
            leader_stickiness=True,
            refuses_silently=True,
            concurrent_writes=False,
            blocks_store=True,
            reads="local" if self._local_reads else "linearizable",
        )
        self._folders: dict[str, Path] = {}

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. The first node creates the cluster, and the others join it.

        A node that has a database starts with it. A node that joins an established cluster gets the addresses of all
        members, and any of them can admit it.
        """
        binary = program(self._server, "ovsdb-server", self.name)
        tool = program(str(Path(binary).with_name("ovsdb-tool")), "ovsdb-tool", self.name)
        if not topology.transparent:
            raise InputError("ovsdb-server listens on the address its peers know it by: give --transparent")

        data = folder / "data"
        self._folders[node.name] = folder
        data.mkdir(parents=True, exist_ok=True)
        database = data / "raftmon.db"
        schema = configured(folder, "schema.ovsschema", SCHEMA)

        address = _peer_address(node)
        join_targets = (
            [peer for peer in topology.nodes if peer != node] if topology.established else [topology.nodes[0]]
        )
        if node in join_targets:  # the first node of a new cluster
            tool_arguments = f"--election-timer={self._election_ms} create-cluster {shlex.quote(str(database))} "
            tool_arguments += f"{shlex.quote(schema)} {address}"
        else:
            tool_arguments = f"join-cluster {shlex.quote(str(database))} {DATABASE} {address} "
            tool_arguments += " ".join(map(_peer_address, join_targets))

        script = _START.format(
            db=shlex.quote(str(database)),
            tool=shlex.quote(tool),
            make=tool_arguments,
            server=shlex.quote(binary),
            port=CLIENT_PORT,
            address=node.address,
            folder=shlex.quote(str(folder)),
            flags=shlex.join(self._flags),
        )
        path = folder / "start.sh"
        path.write_text(script)
        return NodeCommand(("/bin/sh", str(path)), data, {"OVS_RUNDIR": str(folder), "OVS_DBDIR": str(data)})

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The node must execute a transaction through the log. The first one creates the counter."""

        def ask(client: OvsdbClient) -> None:
            client.make_fence()
            client.read("raftmon-ready")

        return serves(lambda seconds: OvsdbClient((node.address, CLIENT_PORT), seconds), ask, timeout_s)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        election_s = self.raft_traits.election_timeout_s[0]
        return OvsdbClient((node.address, CLIENT_PORT), timeout_s, local_reads=self._local_reads, election_s=election_s)

    def compact(self, node: Host, timeout_s: float) -> str:
        """See ``Compact``. The node replaces its log by a snapshot (``ovsdb-server/compact``)."""
        log = self._folder(node) / "data" / "raftmon.db"
        before = log.stat().st_size
        self._control(node, "ovsdb-server/compact", DATABASE, timeout_s=timeout_s)
        return f"{node.name} compacted its log: {before:,} B before, {log.stat().st_size:,} B after"

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        """See ``MoveLeader``. OVSDB chooses the new leader (``cluster/failure-test transfer-leadership``)."""
        self._control(leader, "cluster/failure-test", "transfer-leadership", timeout_s=timeout_s)

        def gave_up(left_s: float) -> bool:
            leadership = self.leadership(leader, left_s)
            return leadership is not None and not leadership.leads

        if not ask_until(gave_up, timeout_s, _ASK_AGAIN_S):
            raise RaftmonError(f"{leader.name} still leads {timeout_s:g} s after it was asked to hand over")
        return f"{leader.name} handed its leadership over"

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        """See ``Members``. The identity is the server's short id in ``cluster/status``."""
        servers = servers_in(self._control(through, "cluster/status", DATABASE, timeout_s=timeout_s))
        return {node_at(address.partition(":")[0]): server for address, server in servers.items()}

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """Wait until ``node`` has joined. It requests membership itself, because of ``ovsdb-tool join-cluster``."""
        await_member(self, through, node, timeout_s)

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        """See ``Members``. Another server removes the node (``cluster/kick``). Wait until that is complete."""
        self._control(through, "cluster/kick", DATABASE, _peer_address(node), timeout_s=timeout_s)
        if not ask_until(lambda left_s: node.name not in self.members(through, left_s), timeout_s, _ASK_AGAIN_S):
            raise RaftmonError(f"{node.name} is still a server of the cluster, {timeout_s:g} s after it was kicked")

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is that of the line which the node writes when it reopens its log."""
        try:
            log = self._folder(node) / "ovsdb.log"
            before = log.stat().st_size
            for method in ("vlog/close", "vlog/reopen"):
                self._control(node, method, timeout_s=timeout_s)
        except (RaftmonError, OSError):
            return None
        ask_until(lambda _left_s: log.stat().st_size > before, min(timeout_s, _LINE_S), _ASK_AGAIN_S)
        return last_log_time(log, before)

    def _folder(self, node: Host) -> Path:
        if node.name not in self._folders:
            raise RaftmonError(f"{node.name} was not started by this driver: its control socket is not known")
        return self._folders[node.name]

    def _control(self, node: Host, method: str, *arguments: str, timeout_s: float) -> str:
        return control(self._folder(node), method, *arguments, timeout_s=timeout_s)

    def applied_index(self, node: Host, timeout_s: float) -> int | None:
        """See ``Inspect``. The index is that of the node's database in its database ``_Server``."""
        row = ask_client(OvsdbClient((node.address, CLIENT_PORT), timeout_s), OvsdbClient.cluster)
        index = None if row is None else row.get("index")
        return index if isinstance(index, int) else None

    def contents(self, node: Host, limit: int, timeout_s: float, after: str = "") -> dict[str, list[Any]]:
        """See ``Inspect``. The node's keys are read without the log. It keeps no revisions."""
        with contextlib.closing(OvsdbClient((node.address, CLIENT_PORT), timeout_s)) as client:
            values = client.everything()
        keys = sorted(key for key in values if key > after)[:limit]
        return {key: [0, values[key]] for key in keys}

    def log_files(self, data: Path) -> list[Path]:
        """See ``WriteAheadLog``. The database is itself the log."""
        return [file for file in (data / "raftmon.db",) if file.exists()]

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The node's database ``_Server`` does not contain the term, so it is 0."""
        row = ask_client(OvsdbClient((node.address, CLIENT_PORT), timeout_s), OvsdbClient.cluster)
        return None if row is None else Leadership(bool(row.get("leader")), 0)


def _peer_address(node: Host) -> str:
    return f"tcp:{node.presented}:{PEER_PORT}"
