"""Runs operations with any adapter's clients, in a process that can be stopped with the nodes (``client_process``)."""

from __future__ import annotations

import dataclasses
import os
import subprocess
import time
from typing import Any

import orjson

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.testing.stepping.controlled_network import PendingOperation
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.python_child import module_command


class AdapterClients:
    """The process of the clients, on the first client host. Freeze ``pid`` to stop its clocks."""

    def __init__(self, cluster: Cluster) -> None:
        """Start the clients' process, and send it the cluster's description. Both directions use JSON lines."""
        host = cluster.topology.clients[0].name
        folder = cluster.folder.path / "clients"
        folder.mkdir(exist_ok=True)
        with (folder / "asked.log").open("wb") as log:
            self._process = cluster.launch(
                host,
                module_command("raftmon.driver.testing.stepping.client_process"),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )

        assert self._process.stdout is not None
        self._output = self._process.stdout.fileno()
        os.set_blocking(self._output, False)
        self._unparsed = b""
        self._number = 0
        self._responses: dict[int, dict[str, Any]] = {}

        nodes = [dataclasses.asdict(node) for node in cluster.topology.nodes]
        self._send({"system": cluster.system, "options": cluster.spec.system_options, "nodes": nodes})

    @property
    def pid(self) -> int:
        """Return the process id."""
        return self._process.pid

    def ask(self, f: str, node: str, key: str, value: Any, *, name: str = "") -> PendingOperation:
        """Begin an operation through ``node``. ``name`` is the node's name in the result, if it differs."""
        self._number += 1
        operation = _AdapterOperation(self, self._number, f, name or node, key, value)
        self._send({"id": self._number, "f": f, "node": node, "key": key, "value": value})
        return operation

    def answer(self, number: int) -> dict[str, Any] | None:
        """Return the result of an operation. None if there is none yet, or if it was returned before."""
        try:
            while data := os.read(self._output, 1 << 16):
                self._unparsed += data
        except BlockingIOError:
            pass

        # The last piece is an incomplete line, or empty.
        *lines, self._unparsed = self._unparsed.split(b"\n")
        for line in lines:
            answer = orjson.loads(line)
            self._responses[answer["id"]] = answer
        return self._responses.pop(number, None)

    def close(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.communicate()

    def _send(self, message: dict[str, Any]) -> None:
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(orjson.dumps(message) + b"\n")
            self._process.stdin.flush()
        except BrokenPipeError as error:
            raise RaftmonError("its clients have ended; clients/asked.log in its folder says why") from error


class _AdapterOperation(PendingOperation):
    def __init__(self, clients: AdapterClients, number: int, f: str, node: str, key: str, value: Any) -> None:
        super().__init__(f, node, key, value, time.monotonic_ns())
        self._clients = clients
        self._number = number

    def poll(self) -> bool:
        """Take the response if it has arrived. Return whether the operation has ended."""
        if not self.ended and (answer := self._clients.answer(self._number)) is not None:
            self.return_ns = time.monotonic_ns()
            self.outcome = Outcome(answer["outcome"])
            self.value = answer["value"]
        return self.ended

    def close(self) -> None:
        """See ``PendingOperation``. Its answer is left to the process."""
