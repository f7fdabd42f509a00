"""Controls etcd's messages. Its nodes accept any message at ``POST /raft``, so elections and heartbeats can be forged.

etcd's own timers are so slow that they never fire during a schedule. A candidate ignores a MsgTimeoutNow, so it first
gets a response of a newer term, which makes it a follower.
"""

from __future__ import annotations

import base64
import contextlib
import time
from collections.abc import Iterable

import orjson

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.codec.requests import published_name
from raftmon.adapters.etcd.editing.agent import ETCD_PEER_PORT, EtcdPeers, encode_message
from raftmon.adapters.etcd.endpoint import Endpoint, find_endpoint, needs_login
from raftmon.adapters.etcd.settings import CLIENT_PORT
from raftmon.adapters.hooks import hooks
from raftmon.adapters.polling import http_date
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.members import REMOVED
from raftmon.driver.testing.stepping.controlled_network import (
    ControlledNetwork,
    PendingOperation,
    SocketOperation,
    Start,
)
from raftmon.driver.testing.stepping.steps import ADD, REMOVE
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.monitor.raft.message import KINDS
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.waiting import eventually

HELD = "held"
"""The request for a read of the node's own data, without contacting the others."""
LIST = "list"
"""The request for the list of members."""


class EtcdOperation(SocketOperation):
    """A write, a read, a read of the node's own data (``HELD``), or a change or list of members. Values are integers.

    ``key`` is the address of a member to ``ADD``, or the id of one to ``REMOVE``. ``strangers`` are the ids of members
    that never started. Raises RaftmonError if the node cannot be reached.
    """

    def __init__(self, address: str, f: str, node: str, key: str = "", value: int | None = None) -> None:
        """Send the request for the operation ``f`` to the JSON gateway at ``address``. ``poll`` gets the result."""
        key_field = {"key": _encode_base64(key)}
        method, body = {
            "write": ("kv/put", {**key_field, "value": _encode_base64(str(value))}),
            "read": ("kv/range", key_field),
            HELD: ("kv/range", {**key_field, "serializable": True}),
            ADD: ("cluster/member/add", {"peerURLs": [key]}),
            REMOVE: ("cluster/member/remove", {"ID": key}),
            LIST: ("cluster/member/list", {}),
        }[f]

        data = orjson.dumps(body)
        header = f"POST /v3/{method} HTTP/1.0\r\nContent-Length: {len(data)}\r\n\r\n"  # 1.0: the response has no chunks

        self.strangers: list[str] = []
        key = "" if f in (ADD, REMOVE, LIST) else key
        super().__init__((address, CLIENT_PORT), header.encode() + data, "read" if f == HELD else f, node, key, value)

    def poll(self) -> bool:
        """Return whether the operation has ended, and set its outcome and result if so.

        The outcome of a refused request is unknown, except for a read, which has failed.
        """
        if self.ended:
            return True
        if not self._closed():
            return False

        self._end()
        head, _, body = self._answer.partition(b"\r\n\r\n")
        if b" 200 " not in head[:20]:
            self.outcome = Outcome.FAIL if self.f == "read" else Outcome.INFO
            return True

        self.outcome = Outcome.OK
        response = orjson.loads(body)
        if self.f == "read":
            pairs = response.get("kvs", [])
            self.value = int(base64.b64decode(pairs[0]["value"])) if pairs else None
        elif self.f in (ADD, LIST):
            # A member that was added but never started has no name.
            self.strangers = [member["ID"] for member in response.get("members", ()) if not member.get("name")]
        return True


def _encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


_TIMEOUT_GROWTH = 1.3
_NAMES_S = 30.0
_UNUSED_KEY = "raftmon"
_SOON_S = 0.2
_POLL_S = 0.005


def enters_name(proposal: TakenMessage) -> bool:
    """Whether a proposal publishes its sender's name. Other forwarded proposals would be executed twice."""
    entries = read_message(proposal.raw, 0, len(proposal.raw)).entries
    members = (published_name(operation) for entry in entries for operation in entry.operations)
    return any(member is not None and member[1] == proposal.source for member in members)


def _refuse_users(member: Endpoint) -> None:
    """Raise InputError if clients must log in. A login is an entry of the log, which would change each schedule."""
    try:
        member.post("kv/range", {"key": _encode_base64(_UNUSED_KEY), "serializable": True}, _NAMES_S)
    except (Definite, Indefinite) as error:
        if needs_login(str(error)):
            raise InputError(
                "messages cannot be delivered one by one while authentication is on: leave the backup out"
            ) from error


class EtcdNetwork(ControlledNetwork):
    """See ``ControlledNetwork``. ``first`` is the leader at the beginning of each schedule."""

    beats = False
    lasts_s = 8.0
    wins_s = 0.01
    """The time from the last vote to the winner's first append, with the nodes' data in memory."""
    election_s = 0.5
    """The initial time limit for an election. A busy machine needs longer."""
    serves_s = 1.0
    """The initial time limit for a node to serve clients."""
    converge_s = 60.0
    """The time limit for making all nodes ready after a schedule."""
    ask_again_s = 10.0
    """How long to wait for a single response.

    A node may still keep the late response to an earlier read, and a second one would stop its Raft loop for a second.
    So the limit is high enough for every response.
    """

    def __init__(self, cluster: Cluster, first: str = "n1") -> None:
        if hooks(cluster.adapter).peers_use_tls or hooks(cluster.adapter).clients_use_tls:
            raise InputError("messages cannot be delivered one by one with TLS: give --system-option tls=off")
        _refuse_users(find_endpoint(cluster.adapter, cluster.topology.nodes[0]))
        super().__init__(cluster)
        hosts = (*cluster.topology.nodes, *cluster.topology.spares)
        self._addresses = {host.name: host.address for host in hosts}
        self._peers = EtcdPeers({name: (address, ETCD_PEER_PORT) for name, address in self._addresses.items()})
        self._learn_member_ids()
        self._taken = TakenMessages(cluster.folder.control_socket, "search", records_fates=self.records_fates)
        self._first = first
        self._highest_term = 0  # the newest term that any node may know
        self._rejoining: dict[str, TakenMessage | None] = {}  # restarted nodes, and the proposals with their names
        self._changes: list[EtcdOperation] = []
        self._added = 0

    def _learn_member_ids(self) -> None:
        """Learn every member's id while messages still pass. A member publishes its name by an entry of the log."""
        deadline = time.monotonic() + _NAMES_S
        while len(self._peers.ids) < len(self.nodes):
            if time.monotonic() > deadline:
                raise RaftmonError(f"not every member of etcd has reported its name after {_NAMES_S:g} s")
            with contextlib.suppress(OSError):
                self._peers.learn(self.nodes[0])
            time.sleep(0.02)

    def close(self) -> None:
        super().close()
        self._peers.close()

    def _new(self) -> list[TakenMessage]:
        """Return the messages that were taken from the network since the last call.

        Note their highest term, and keep the proposal by which a restarted node publishes its name.
        """
        messages = self._taken.new()
        self._advance_start_index(messages)
        for message in messages:
            self._highest_term = max(self._highest_term, message.term)
            awaits_proposal = message.source in self._rejoining and self._rejoining[message.source] is None
            if message.kind == "MsgProp" and awaits_proposal and enters_name(message):
                self._rejoining[message.source] = message
        return messages

    def give(self, message: TakenMessage) -> None:
        if message.target not in self._down:
            self._post(message.target, message.raw)

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        """Deliver messages in this order. Messages to stopped nodes are lost."""
        for message in messages:
            with contextlib.suppress(RaftmonError):
                self.give(message)

    def _deliver(self, messages: list[TakenMessage]) -> None:
        self.give_all(messages)

    def stand(self, node: str) -> None:
        """Make a node start an election, by two forged messages. Raises InputError if it is the only member."""
        changed_roles = self._cluster.member_roles
        if changed_roles:
            self._peers.forget()  # a member that has joined again has another id
        # A node refuses a removed sender, and is most likely to know the oldest of the others.
        members = [name for name in (*self.nodes, *changed_roles) if changed_roles.get(name) != REMOVED]
        peer = next((name for name in members if name != node), None)
        if peer is None:
            raise InputError(f"{node} cannot be made to campaign, because no other member could ask it to")

        # A higher term makes the node a follower, and MsgTimeoutNow makes a follower campaign in the term after it.
        self._forge("MsgVoteResp", peer, node, term=self._highest_term + 1, reject=True)
        self._forge("MsgTimeoutNow", peer, node)
        self._highest_term += 2

    def beat(self, leader: str, term: int, target: str) -> None:
        """See ``ControlledNetwork``. The heartbeat has no commit index, as for a follower whose log is unknown."""
        self._forge("MsgHeartbeat", leader, target, term=term)

    def kill(self, node: str) -> None:
        self._crash(node, host=False)
        self._rejoining.pop(node, None)

    def revive(self, node: str) -> None:
        """Restart a node, and wait until its peer port listens."""
        self._rejoining[node] = None  # it has not proposed its name yet
        super().revive(node)
        eventually(lambda: self._are_listening([node], _SOON_S), f"{node} to accept messages", self.converge_s, _POLL_S)

    def ask(self, f: str, node: str, key: str, value: int | None) -> PendingOperation:
        return EtcdOperation(self._addresses[node], f, node, key, value)

    def change(self, f: str, node: str) -> PendingOperation | None:
        """See ``ControlledNetwork``. A member can be removed only after a node has reported that it was added."""
        added_ids = [member_id for change in self._changes for member_id in change.strangers]
        if f == REMOVE and not added_ids:
            return None
        member = added_ids[0] if f == REMOVE else self._make_unused_url()
        self._changes.append(EtcdOperation(self._addresses[node], f, node, member))
        return self._changes[-1]

    def _make_unused_url(self) -> str:
        """Return a new address on the node's own host: a removed member cannot return with its old one."""
        self._added += 1
        return f"http://127.1.{self._added // 250 % 250}.{self._added % 250 + 1}:1"

    def converge(self) -> None:
        """Undo a schedule: restart the stopped nodes, remove the added members, and let the first node lead."""
        self._peers.give_up_proposals()
        self._rejoining.update(dict.fromkeys(self._restart_down_nodes()))
        self._rejoin_restarted_nodes()
        if self._changes:
            self._elect_first_node()
            self._remove_added_members()
        self.start = self._elect_first_node()

    def _rejoin_restarted_nodes(self) -> None:
        """Make all restarted nodes serve clients. Each must first publish its name in the log.

        A node proposes that only once in 25 s. A proposal that it forwarded is sent again here. If the node was itself
        the leader, and was replaced too early, the proposal is lost, and the node is restarted.
        """
        deadline = time.monotonic() + self.converge_s
        within_s = self.serves_s
        while self._rejoining:
            self._deliver_until(lambda: self._are_listening(self.nodes, 1.0), self.converge_s)
            self._elect_first_node()

            # Repeat the proposals, then check by a local read which nodes serve clients.
            self.give_all(proposal for proposal in self._rejoining.values() if proposal is not None)
            reads: list[PendingOperation] = [
                EtcdOperation(self._addresses[node], HELD, node, _UNUSED_KEY) for node in self._rejoining
            ]
            silent = [read.node for read in self._await_responses(reads, within_s) if read.outcome is not Outcome.OK]
            if silent and time.monotonic() > deadline:
                raise RaftmonError(f"{', '.join(silent)} served no client {self.converge_s:g} s after a schedule")

            for node in silent:
                self.kill(node)
            self._rejoining = dict.fromkeys(self._restart_down_nodes())
            within_s *= _TIMEOUT_GROWTH

    def _elect_first_node(self) -> Start:
        """Make the first node the leader. If it lacks entries, another one leads until all nodes have them."""
        others = [node for node in self.nodes if node != self._first]
        deadline = time.monotonic() + self.converge_s
        node = self._first
        turn = 0
        within_s = self.election_s
        while time.monotonic() < deadline:
            start = self._try_election(node, within_s)
            if start is not None and node == self._first:
                return start
            if start is None:  # it has lost, so the next node tries, with more time
                turn += 1
                within_s *= _TIMEOUT_GROWTH
                node = (self._first, *others)[turn % len(self.nodes)]
            else:  # all nodes have the winner's log, so the first one can win
                node = self._first
        raise RaftmonError(
            f"no node of {', '.join(self.nodes)} leads all others {self.converge_s:g} s after a schedule"
        )

    def _are_listening(self, nodes: Iterable[str], within_s: float) -> bool:
        targets = (f"{self._addresses[node]}:{ETCD_PEER_PORT}" for node in nodes)
        return all(http_date(target, "/version", within_s) is not None for target in targets)

    def _remove_added_members(self) -> None:
        """Remove the members that a schedule added, which never started, until the leader lists none of them."""
        deadline = time.monotonic() + self.converge_s
        address = self._addresses[self._first]
        while time.monotonic() < deadline:
            listing = EtcdOperation(address, LIST, self._first)
            self._await_responses([listing])
            if listing.outcome is Outcome.OK and not listing.strangers:
                self._changes.clear()
                return
            for stranger in listing.strangers:
                self._await_responses([EtcdOperation(address, REMOVE, self._first, stranger)])
        raise RaftmonError(f"a member that a schedule added is still there {self.converge_s:g} s after it")

    def _try_election(self, node: str, within_s: float) -> Start | None:
        """Make a node the leader, and wait until all have its log. Return None if it does not win in time."""
        self.stand(node)
        last_index = 0
        match_index = dict.fromkeys(self.nodes, 0)
        leader_term = 0
        vote_times: dict[str, float] = {}

        def note(message: TakenMessage) -> None:
            """Follow the election: the candidate's appends once it leads, their acknowledgements, and the votes."""
            nonlocal last_index, leader_term
            if message.kind == "MsgApp" and message.source == node and message.term >= self._highest_term:
                leader_term = message.term
                last_index = max(last_index, message.index + message.entries)
            elif message.kind == "MsgAppResp" and message.target == node and message.term == leader_term:
                match_index[message.source] = max(match_index[message.source], message.index)
            elif message.kind == "MsgVoteResp" and message.target == node and message.term >= self._highest_term:
                vote_times[message.source] = time.monotonic()

        def is_decided() -> bool:
            """Whether the node has won and all others have its log, or it has lost."""
            if last_index:
                return all(match_index[other] >= last_index for other in self.nodes if other != node)
            # The node has lost if all others have voted, and it still sends no append.
            return len(vote_times) == len(self.nodes) - 1 and time.monotonic() - max(vote_times.values()) > self.wins_s

        if self._deliver_until(is_decided, within_s, note) and last_index:
            return Start(node, leader_term, last_index)
        return None

    def _forge(self, kind: str, source: str, target: str, *, term: int = 0, reject: bool = False) -> None:
        self._peers.learn(target)
        ids = self._peers.ids
        self._post(target, encode_message(KINDS.index(kind), ids[source], ids[target], term=term, reject=reject))

    def _post(self, target: str, raw: bytes) -> None:
        try:
            self._peers.post(target, raw)
        except OSError as error:
            raise RaftmonError(f"{target} takes no message: {error}") from error
