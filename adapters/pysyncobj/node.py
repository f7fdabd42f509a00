"""One node of a register replicated by PySyncObj. It serves clients with JSON lines (adapters/clients/line_client.py).

Usage: ``python -m raftmon.adapters.pysyncobj.node CONFIG.json``. The file has ``self`` (the address by which peers know
the node), ``bind`` (the address on which it listens for them), ``partners``, ``serve`` (the address for clients; all
are ``address:port``), ``folder`` and ``raft`` (settings of ``SyncObjConf``). Every operation, including reads, goes
through the log. The response is sent after this node has applied it.
"""

from __future__ import annotations

import json
import logging
import queue
import socketserver
import sys
import time
from pathlib import Path
from typing import Any

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, replicated

_LONGEST_WAIT_S = 30.0  # much longer than a client's own timeout; it only limits how long a thread is occupied
_REASONS = {value: name for name, value in vars(FAIL_REASON).items() if name.isupper()}


class ReplicatedRegister(SyncObjConsumer):  # type: ignore[misc]
    """The replicated dictionary. Its methods are executed on every node, in the order of the log."""

    def __init__(self) -> None:
        super().__init__()
        self._values: dict[str, Any] = {}

    @replicated  # type: ignore[untyped-decorator]
    def read(self, key: str) -> dict[str, Any]:
        """Return the value of ``key`` at this index of the log."""
        return {"value": self._values.get(key)}

    @replicated  # type: ignore[untyped-decorator]
    def write(self, key: str, value: Any) -> dict[str, Any]:
        """Set ``key``."""
        self._values[key] = value
        return {}

    @replicated  # type: ignore[untyped-decorator]
    def cas(self, key: str, expected: Any, new: Any) -> dict[str, Any]:
        """Set ``key`` if its value is ``expected``, with the same type."""
        seen = self._values.get(key)
        if seen != expected or type(seen) is not type(expected):
            return {"mismatch": True, "seen": seen}
        self._values[key] = new
        return {}

    def contents(self, after: str, limit: int) -> dict[str, Any]:
        """Return the node's own keys after ``after``, in order. This does not go through the log."""
        values = dict(self._values)
        keys = sorted(key for key in values if key > after)[:limit]
        return {"value": {key: values[key] for key in keys}}


class _Node:
    """The Raft node and its register."""

    def __init__(self, config: dict[str, Any]) -> None:
        folder = Path(config["folder"])
        folder.mkdir(parents=True, exist_ok=True)
        self._register = ReplicatedRegister()
        settings = SyncObjConf(
            bindAddress=config["bind"],
            journalFile=str(folder / "journal"),
            fullDumpFile=str(folder / "dump"),
            commandsWaitLeader=False,  # without a leader, fail immediately instead of queueing the command
            appendEntriesUseBatch=False,
            useFork=False,  # this process has several threads
            dynamicMembershipChange=True,
            **config["raft"],
        )
        self._raft = SyncObj(config["self"], config["partners"], conf=settings, consumers=[self._register])

    def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        """Execute one request, and return the response."""
        op = request["op"]
        key = request.get("key")
        if op == "status":
            status = self._raft.getStatus()
            return {
                "value": {
                    "leader": status["leader"] == status["self"],
                    "term": status["raft_term"],
                    "now_ns": time.time_ns(),
                    "log_entries": status["log_len"],
                    "applied": status["last_applied"],
                    "members": [str(node) for node in (status["self"], *self._raft.otherNodes)],
                }
            }
        if op == "contents":
            return self._register.contents(str(request.get("after", "")), int(request["limit"]))
        if op == "compact":
            self._raft.forceLogCompaction()
            return {}
        if op == "read":
            return _call_through_log(self._register.read, key)
        if op == "write":
            return _call_through_log(self._register.write, key, request["value"])
        if op == "cas":
            return _call_through_log(self._register.cas, key, request["expected"], request["new"])
        change_members = {"add_member": self._raft.addNodeToCluster, "remove_member": self._raft.removeNodeFromCluster}
        return _call_through_log(change_members[op], key)


def _call_through_log(method: Any, *arguments: Any) -> dict[str, Any]:
    """Call a replicated method, wait until it is applied, and return the response for the client."""
    results: queue.SimpleQueue[tuple[Any, int]] = queue.SimpleQueue()
    method(*arguments, callback=lambda value, reason: results.put((value, reason)))
    try:
        value, reason = results.get(timeout=_LONGEST_WAIT_S)
    except queue.Empty:
        return {"error": "NO_ANSWER"}
    if reason != FAIL_REASON.SUCCESS:
        return {"error": _REASONS.get(reason, str(reason))}
    return value or {}


class _Handler(socketserver.StreamRequestHandler):
    """Handles the requests of one client's connection, one after another."""

    disable_nagle_algorithm = True

    def handle(self) -> None:
        node: _Node = self.server.node  # type: ignore[attr-defined]
        for line in self.rfile:
            request = json.loads(line)
            response = {"id": request["id"], **node.answer(request)}
            try:
                self.wfile.write(json.dumps(response).encode() + b"\n")
            except OSError:
                return


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


def main() -> None:
    """Serve until the process is killed."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(levelname)s %(message)s")
    config = json.loads(Path(sys.argv[1]).read_text())
    address, port = config["serve"].rsplit(":", 1)
    node = _Node(config)
    with _Server((address, int(port)), _Handler) as server:
        server.node = node  # type: ignore[attr-defined]
        server.serve_forever()


if __name__ == "__main__":
    main()
