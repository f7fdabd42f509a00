"""The adapter of a system whose commands and requests are templates."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Definite, NodeCommand
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE, find_writable_node
from raftmon.adapters.described.client import ClientProtocol, DescribedCasClient, DescribedClient
from raftmon.adapters.described.description import REQUESTS, Description
from raftmon.adapters.described.forming import FormingSteps, send_until_accepted
from raftmon.adapters.described.survey import Survey
from raftmon.adapters.described.templates import (
    LIST_WORDS,
    Words,
    describe_members,
    expand_variables,
    fill,
    fill_arguments,
    find_own_ports,
    parse_command,
)
from raftmon.adapters.described.transports import CommandRequest, HttpRequest, LineRequest, RequestTemplate
from raftmon.adapters.file_check import DOUBT_FILE, OTHER_STATUS_FILE, OUTRANKED_FILE, UNSEEN_STATUS_FILE, LogView
from raftmon.adapters.hooks import ASKS_FOR_CREDENTIALS, SURVIVES
from raftmon.adapters.options import Options
from raftmon.adapters.polling import ask_until
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.adapters.user_programs import start_in_data_folder
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology

_URL_REQUEST = re.compile(r"(?:(?P<method>[A-Z]+)\s+)?(?P<url>(?P<scheme>\w+)://\S*)\s*(?P<body>.*)", re.DOTALL)
_NO_STEPS = FormingSteps(())
_POLL_S = 0.2
_PROBE_S = 2.0
_LONGEST_PROBE_S = 4.0
_LIBRARY_TRAITS = {
    "etcd": RaftTraits(later_term_resets_timer=True),
    "dragonboat": RaftTraits(refuses_silently=True),
    "hashicorp-raft": RaftTraits(
        election_timeout_s=(0.15, 3.0), check_quorum=True, leader_stickiness=True, append_entries=64
    ),
}
"""The defaults for the servers on a library, by the name of its codec."""


class DescribedAdapter:
    """A server that a TOML file describes. ``loader.py`` makes a subclass for each file."""

    name: str
    description: Description
    transparent = True
    replicates_to_all = True
    cas_creates = False
    survives = SURVIVES
    raft_traits = RaftTraits()

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.words("server_flags")
        given.done()

        self.has_secrets = self.description.keep_secrets()
        self._values = self.description.values
        self.here = self.description.path.parent
        self._separator = self._values.get("separator", ",")
        self._has_read_back = False
        self._run_folder: Path | None = None
        self._first_probes_s: dict[Host, float] = {}  # the timeout of each node's probes, and 0 once it was ready

        with self.description.locating("node"):
            if self._server and not re.search(r"\$\{?SERVER\b", self._values["node"]):
                raise InputError("--server would have no effect: write $SERVER in place of the program")
            self._argv = parse_command(self._values["node"], self.here, self._server)
            if [word for word in self._argv if "{flags}" in word] not in ([], ["{flags}"]):
                raise InputError("{flags} stands for whole arguments: write it once, with spaces around it")

        requests: dict[str, RequestTemplate] = {}
        for operation in REQUESTS:
            if operation in self._values:
                with self.description.locating(operation):
                    requests[operation] = self._parse_request(self._values[operation].strip(), {})
        self._protocol = ClientProtocol(
            requests,
            self.description.patterns,
            only_leader_answers=self._values.get("only_leader_answers", False),
            has_local_reads=self.raft_traits.reads == "local",
            answers_before_commit=self._values.get("answers_before_commit", False),
        )

    def _parse_request(self, template: str, lists: Words) -> RequestTemplate:
        """Return the request of a template: ``METHOD http://…``, ``tcp://…``, ``grpc://…``, or else a command line.

        ``lists`` are placeholders that are inserted as they are, because they may be parts of the JSON.
        """
        parts = _URL_REQUEST.fullmatch(template)
        begins_with_http_method = re.match(r"[A-Z]+\s", template)
        if parts is None and not begins_with_http_method:
            argv = parse_command(template, self.here, self._server)
            return CommandRequest(fill_arguments(argv, lists, self._separator))

        if parts is not None:
            url = expand_variables(parts["url"])
            body = fill(expand_variables(parts["body"]), lists)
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
        return describe_members(topology.nodes, self._values.get("peer", "{name}={host}"), self._separator, self.here)

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """Return the node's command and its configuration files, with all placeholders filled in."""
        return self._make_command(_NO_STEPS, self._describe_members(topology)[node], folder)

    def _make_command(self, steps: FormingSteps, words: Words, folder: Path) -> NodeCommand:
        words = {**words, "data": folder.absolute() / "data"}
        argv = fill_arguments(steps.extend_command(self._argv), words, self._separator)
        files = {fill(name, words): fill(text, words) for name, text in self._values.get("files", {}).items()}
        preparations = [fill_arguments(command, words, self._separator) for command in steps.preparations]
        return start_in_data_folder([*argv, *self._flags], folder, files, preparations)

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether a write through the node is acknowledged."""
        usual_s = min(timeout_s, topology.allow_for_latency(_PROBE_S))

        def probe(_left_s: float) -> bool:
            probe_s = self._first_probes_s.setdefault(node, usual_s) or usual_s
            with contextlib.closing(self.connect(node, probe_s, topology)) as client:
                began_s = time.monotonic()
                try:
                    client.write(PROBE_KEY, PROBE_VALUE)
                finally:
                    # A server that has just started, such as a JVM, may never be fast enough for a short probe.
                    if self._first_probes_s[node] and time.monotonic() - began_s >= probe_s:
                        self._first_probes_s[node] = min(2 * probe_s, topology.allow_for_latency(_LONGEST_PROBE_S))
                # A wrong template of get must fail the start. Later it would look like lost writes.
                if not self._has_read_back and client.read(PROBE_KEY) != PROBE_VALUE:
                    raise Definite("get does not return the value that put wrote: check both templates")
                if not self._has_read_back and "local_get" in self._values and client.read_local(PROBE_KEY) is None:
                    raise Definite("local_get does not return the value that put wrote: check its template")
            self._has_read_back = True
            self._first_probes_s[node] = 0.0
            return True

        return ask_until(probe, timeout_s, _POLL_S)

    def find_waiver(self, node: Host, error: str, timeout_s: float) -> str:
        """See ``AdapterHooks``. The client quotes a response from its status on."""
        return ASKS_FOR_CREDENTIALS if re.search(r"""answered put with ['"]401\b""", error) else ""

    def list_own_ports(self, topology: Topology) -> dict[Host, set[int]]:
        """See ``DescribedByFile``."""
        templates = [self._values.get(key, "") for key in ("node", "peer", *REQUESTS)]
        text = "\n".join([*templates, *self._values.get("files", {}).values()])
        return {node: find_own_ports(text, words) for node, words in self._describe_members(topology).items()}

    def make_file_checker(self, topology: Topology, read_log: Callable[[], LogView]) -> Survey:
        """See ``DescribedByFile``."""
        return Survey(self._protocol, self._values, lambda node: self.connect(node, _PROBE_S, topology), read_log)

    def use_folder(self, path: Path) -> None:
        """See ``AdapterHooks``. The check of the file leaves its result there, before the clients connect."""
        self._run_folder = path

    def use_codecs(self, names: Sequence[str]) -> None:
        """Take the traits that the file does not declare from the server's library."""
        for name in _LIBRARY_TRAITS.keys() & {*names, self._values.get("codec", "")}:
            self.raft_traits = self.description.apply_traits(_LIBRARY_TRAITS[name])

    def client_class(self) -> type[DescribedClient]:
        """Return the class of the clients. It has ``cas`` only if the file has."""
        return DescribedCasClient if "cas" in self._values else DescribedClient

    def connect(self, node: Host, timeout_s: float, topology: Topology | None = None) -> DescribedClient:
        members = self._describe_members(topology or Topology((node,)))
        protocol = replace(
            self._protocol,
            min_election_s=self.raft_traits.election_timeout_s[0],
            other_status=self._read_learned(OTHER_STATUS_FILE),
            outranked=tuple(self._read_learned(OUTRANKED_FILE).split()),
            unseen_status=self._read_learned(UNSEEN_STATUS_FILE),
            doubt_file=self._run_folder and self._run_folder / DOUBT_FILE,
        )
        return self.client_class()(protocol, node, members, timeout_s)

    def _read_learned(self, name: str) -> str:
        """Return a file that the check has left in the run's folder, or an empty text."""
        if self._run_folder is None or not (self._run_folder / name).exists():
            return ""
        return (self._run_folder / name).read_text("utf-8")


class LocalReadAdapter(DescribedAdapter):
    """The adapter of a file with ``local_get``, or whose ``get`` is local."""

    def read_local(self, node: Host, topology: Topology, key: str, timeout_s: float) -> Any:
        """See ``LocalRead``."""
        with contextlib.closing(self.connect(node, timeout_s, topology)) as client:
            return client.read_local(key)


class FormingAdapter(DescribedAdapter):
    """The adapter of a file with ``init`` or ``join``. See ``Forming``."""

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        super().__init__(options)
        self.joins_in_turn = "join" in self._values
        self._is_founded = False
        self._folders: dict[Host, Path] = {}
        self._steps: dict[str, FormingSteps] = {}

        sample = Topology.star(3)
        for key in ("init", "join"):
            with self.description.locating(key):
                self._steps[key] = FormingSteps(self._values.get(key, ()), self.here, self._server)
                self._parse_requests(key, sample.nodes[1], sample)

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """Only the first start has the flags. A node that has lost its data joins again, even the first node."""
        self._folders[node] = folder.absolute()
        if topology.established and not _is_empty(folder / "data"):
            return super().command(node, topology, folder)

        is_founder = node == topology.nodes[0] and (not topology.established or len(topology.nodes) == 1)
        key = "init" if is_founder else "join"
        return self._make_command(self._steps[key], self._make_words(key, node, topology), folder)

    def found_cluster(self, topology: Topology, timeout_s: float) -> None:
        self._send_requests("init", topology.nodes[0], topology, timeout_s)
        self._is_founded = True

    def join_cluster(self, node: Host, topology: Topology, timeout_s: float) -> None:
        self._send_requests("join", node, topology, timeout_s)

    def _parse_requests(self, key: str, node: Host, topology: Topology) -> list[RequestTemplate]:
        words = self._describe_members(topology)[node]
        lists = {name: words[name] for name in LIST_WORDS}
        return [self._parse_request(template, lists) for template in self._steps[key].requests]

    def _send_requests(self, key: str, node: Host, topology: Topology, timeout_s: float) -> None:
        deadline_s = time.monotonic() + timeout_s
        find_words = partial(self._make_words, key, node, topology)
        for template, request in zip(self._steps[key].requests, self._parse_requests(key, node, topology), strict=True):
            if failure := send_until_accepted(request, find_words, self._protocol, deadline_s):
                raise Definite(f"{key} failed ({template}): {failure}")

    def _make_words(self, key: str, node: Host, topology: Topology) -> Words:
        words = dict(self._describe_members(topology)[node])
        if node in self._folders:
            words["data"] = self._folders[node] / "data"
        if key == "join" and self.joins_in_turn:
            words["leader"] = self._find_leader(node, topology).address
        return words

    def _find_leader(self, joining: Host, topology: Topology) -> Host:
        """Return a member that acknowledges writes. The first member is preferred, and is also the last resort."""
        members = topology.nodes if topology.established else topology.nodes[: topology.nodes.index(joining)]
        first, *others = (member for member in members if member != joining)

        def connect_directly(node: Host) -> DescribedClient:
            client = self.connect(node, _PROBE_S, topology)
            client.stay_at_node()
            return client

        if others and self._is_founded:
            for candidates in ([first], others):
                with contextlib.suppress(Definite):
                    return find_writable_node(candidates, connect_directly)
        return first


def _is_empty(folder: Path) -> bool:
    try:
        return not any(folder.iterdir())
    except OSError as error:  # a fault may make the disk fail
        return isinstance(error, FileNotFoundError)
