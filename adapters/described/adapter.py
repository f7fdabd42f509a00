"""The adapter of a system whose commands and requests are templates."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Definite, NodeCommand
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE
from raftmon.adapters.described.client import ClientProtocol, DescribedCasClient, DescribedClient
from raftmon.adapters.described.description import Description
from raftmon.adapters.described.templates import Words, describe_members, expand_variables, fill, parse_command
from raftmon.adapters.described.transports import CommandRequest, HttpRequest, LineRequest, Request
from raftmon.adapters.hooks import SURVIVES
from raftmon.adapters.options import Options
from raftmon.adapters.polling import ask_until
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.adapters.user_programs import start_in_data_folder
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology

_URL_REQUEST = re.compile(r"(?:(?P<method>[A-Z]+)\s+)?(?P<url>(?P<scheme>\w+)://\S*)\s*(?P<body>.*)", re.DOTALL)
_LISTS = ("{all}", "{others}")
_POLL_S = 0.2
_PROBE_S = 2.0


class DescribedAdapter:
    """A server that a TOML file describes. ``loader.py`` makes a subclass for each file."""

    name: str
    description: Description
    transparent = True
    cas_creates = False
    survives = SURVIVES
    raft_traits = RaftTraits()

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.words("server_flags")
        given.done()

        self._values = self.description.values
        self._here = self.description.path.parent
        self._separator = self._values.get("separator", ",")
        self._has_read_back = False

        with self.description.locating("node"):
            if self._server and not re.search(r"\$\{?SERVER\b", self._values["node"]):
                raise InputError("--server would have no effect: write $SERVER in place of the program")
            self._argv = parse_command(self._values["node"], self._here, self._server)

        requests: dict[str, Request] = {}
        for operation in ("put", "get", "cas"):
            if operation in self._values:
                with self.description.locating(operation):
                    requests[operation] = self._parse_request(self._values[operation].strip())
        only_leader_answers = self._values.get("only_leader_answers", False)
        self._protocol = ClientProtocol(requests, self.description.patterns, only_leader_answers)

    def _parse_request(self, template: str) -> Request:
        """Return the request of a template: ``METHOD http://…``, ``tcp://…``, ``grpc://…``, or else a command line."""
        parts = _URL_REQUEST.fullmatch(template)
        begins_with_http_method = re.match(r"[A-Z]+\s", template)
        if parts is None and not begins_with_http_method:
            return CommandRequest(parse_command(template, self._here, self._server))

        if parts is not None:
            url = expand_variables(parts["url"])
            body = expand_variables(parts["body"])
            if parts["scheme"] == "http" and parts["method"]:
                return HttpRequest(parts["method"], url, body, self._values.get("headers", {}))
            if parts["scheme"] == "tcp" and not parts["method"]:
                return LineRequest(url, body)
            if parts["scheme"] == "grpc" and not parts["method"]:
                from raftmon.adapters.described.grpc_request import GrpcRequest  # importing gRPC is slow

                return GrpcRequest(url, body, self.description.descriptor)

        raise InputError(
            "the request has an unknown form: write METHOD http://{host}:PORT/PATH BODY, "
            "grpc://{host}:PORT/METHOD JSON, tcp://{host}:PORT LINE, or a command"
        )

    def _describe_members(self, topology: Topology) -> dict[Host, Words]:
        return describe_members(topology.nodes, self._values.get("peer", "{name}={host}"), self._separator, self._here)

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """Return the node's command and its configuration files, with all placeholders filled in."""
        words = {**self._describe_members(topology)[node], "data": folder.absolute() / "data"}
        argv = []
        for template in self._argv:
            argument = fill(template, words)
            if template in _LISTS and self._separator == " ":  # each member of the list is an argument
                argv += argument.split()
            else:
                argv.append(argument)

        files = {fill(name, words): fill(text, words) for name, text in self._values.get("files", {}).items()}
        return start_in_data_folder([*argv, *self._flags], folder, files)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether a write through the node is acknowledged."""

        def probe(_left_s: float) -> bool:
            with contextlib.closing(self.connect(node, min(timeout_s, _PROBE_S), topology)) as client:
                client.write(PROBE_KEY, PROBE_VALUE)
                # A wrong template of get must fail the start. Later it would look like lost writes.
                if not self._has_read_back and client.read(PROBE_KEY) != PROBE_VALUE:
                    raise Definite("get does not return the value that put wrote: check both templates")
            self._has_read_back = True
            return True

        return ask_until(probe, timeout_s, _POLL_S)

    def client_class(self) -> type[DescribedClient]:
        """Return the class of the clients. It has ``cas`` only if the file has."""
        return DescribedCasClient if "cas" in self._values else DescribedClient

    def connect(self, node: Host, timeout_s: float, topology: Topology | None = None) -> DescribedClient:
        members = self._describe_members(topology or Topology((node,)))
        return self.client_class()(self._protocol, node, members, timeout_s)
