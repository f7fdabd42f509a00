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

from raftmon.adapters.etcd.adapter import CLIENT_PORT
from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.codec.requests import published_name
from raftmon.adapters.etcd.editing.agent import ETCD_PEER_PORT, EtcdPeers, encode_message
from raftmon.adapters.polling import http_date
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.search.messages.controlled_network import Asked, ControlledNetwork, SentAsked, Start
from raftmon.driver.search.messages.steps import ADD, REMOVE
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.monitor.raft.message import KINDS
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import eventually

HELD = "held"
"""The request for a read of the node's own data, without contacting the others."""
LIST = "list"
"""The request for the list of members."""


class EtcdAsked(SentAsked):
    """A write, a read, a read of the node's own data (``HELD``), or a change or list of members. Values are integers.

    ``key`` is the address of a member to ``ADD``, or the id of one to ``REMOVE``. ``strangers`` are the ids of members
    that never started. Raises RaftmonError if the node cannot be reached.
    """

    def __init__(self, address: str, f: str, node: str, key: str = "", value: int | None = None) -> None:
        name = {"key": _coded(key)}
        method, body = {
            "write": ("kv/put", {**name, "value": _coded(str(value))}),
            "read": ("kv/range", name),
            HELD: ("kv/range", {**name, "serializable": True}),
            ADD: ("cluster/member/add", {"peerURLs": [key]}),
            REMOVE: ("cluster/member/remove", {"ID": key}),
            LIST: ("cluster/member/list", {}),
        }[f]
        data = orjson.dumps(body)
        head = f"POST /v3/{method} HTTP/1.0\r\nContent-Length: {len(data)}\r\n\r\n"  # 1.0: the response has no chunks
        self.strangers: list[str] = []
        key = "" if f in (ADD, REMOVE, LIST) else key
        super().__init__((address, CLIENT_PORT), head.encode() + data, "read" if f == HELD else f, node, key, value)

    def poll(self) -> bool:
        """See ``Asked``. The outcome of a refused request is unknown, except for a read, which has failed."""
        if self.ended:
            return True
        if not self._closed():
            return False
        self._end()
        head, _, body = self._answer.partition(b"\r\n\r\n")
        if b" 200 " not in head[:20]:
            self.outcome = Outcome.FAIL if self.f == "read" else Outcome.INFO
            return True
        self.outcome, answer = Outcome.OK, orjson.loads(body)
        if self.f == "read":
            found = answer.get("kvs", [])
            self.value = int(base64.b64decode(found[0]["value"])) if found else None
        elif self.f in (ADD, LIST):
            self.strangers = [one["ID"] for one in answer.get("members", ()) if not one.get("name")]
        return True


def _coded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


_PATIENCE = 1.3
_NAMES_S = 30.0
_NOBODYS = "raftmon"  # a key
_SOON_S = 0.2
_LOOK_S = 0.005


def enters_name(proposal: TakenMessage) -> bool:
    """Whether a proposal publishes its sender's name. Other forwarded proposals would be executed twice."""
    entries = read_message(proposal.raw, 0, len(proposal.raw)).entries
    named = (published_name(operation) for one in entries for operation in one.operations)
    return any(found is not None and found[1] == proposal.source for found in named)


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
    even_s = 60.0
    """The time limit for making all nodes ready after a schedule."""
    ask_again_s = 10.0
    """How long to wait for a single response.

    A node may still keep the late response to an earlier read, and a second one would stop its Raft loop for a second.
    So the limit is high enough for every response.
    """

    def __init__(self, cluster: Cluster, first: str = "n1") -> None:
        super().__init__(cluster)
        self._addresses = {name: cluster.topology.host(name).address for name in self.nodes}
        self._peers = EtcdPeers({name: (address, ETCD_PEER_PORT) for name, address in self._addresses.items()})
        self._know_all()
        self._taken = TakenMessages(cluster.folder.control_socket, "search")
        self._first = first
        self._top = 0  # the newest term that any node may know
        self._entering: dict[str, TakenMessage | None] = {}  # restarted nodes, and the proposals with their names
        self._changes: list[EtcdAsked] = []
        self._added = 0

    def _know_all(self) -> None:
        """Learn every member's id while messages still pass. A member publishes its name by an entry of the log."""
        deadline = time.monotonic() + _NAMES_S
        while len(self._peers.ids) < len(self.nodes):
            if time.monotonic() > deadline:
                raise RaftmonError(f"not every member of etcd has told its name after {_NAMES_S:g} s")
            with contextlib.suppress(OSError):
                self._peers.learn(self.nodes[0])
            time.sleep(0.02)

    def close(self) -> None:
        super().close()
        self._peers.close()

    def _new(self) -> list[TakenMessage]:
        found = self._taken.new()
        self._grown(found)
        for one in found:
            self._top = max(self._top, one.term)
            if one.kind == "MsgProp" and self._entering.get(one.source, one) is None and enters_name(one):
                self._entering[one.source] = one
        return found

    def give(self, message: TakenMessage) -> None:
        if message.target not in self._down:
            self._post(message.target, message.raw)

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        """Deliver messages in this order. Messages to stopped nodes are lost."""
        for one in messages:
            with contextlib.suppress(RaftmonError):
                self.give(one)

    def _deliver(self, found: list[TakenMessage]) -> None:
        self.give_all(found)

    def stand(self, node: str) -> None:
        peer = next(name for name in self.nodes if name != node)
        self._forge("MsgVoteResp", peer, node, term=self._top + 1, reject=True)
        self._forge("MsgTimeoutNow", peer, node)
        self._top += 2

    def beat(self, leader: str, term: int, target: str) -> None:
        """See ``ControlledNetwork``. The heartbeat has no commit index, as for a follower whose log is unknown."""
        self._forge("MsgHeartbeat", leader, target, term=term)

    def kill(self, node: str) -> None:
        self._crash(node, host=False)
        self._entering.pop(node, None)

    def revive(self, node: str) -> None:
        self._entering[node] = None
        super().revive(node)
        eventually(lambda: self._take_messages([node], _SOON_S), f"that {node} takes messages", self.even_s, _LOOK_S)

    def ask(self, f: str, node: str, key: str, value: int | None) -> Asked:
        return EtcdAsked(self._addresses[node], f, node, key, value)

    def change(self, f: str, node: str) -> Asked | None:
        """See ``ControlledNetwork``. A member can be removed only after a node has reported that it was added."""
        strangers = [stranger for one in self._changes for stranger in one.strangers]
        if f == REMOVE and not strangers:
            return None
        who = strangers[0] if f == REMOVE else self._nowhere()
        self._changes.append(EtcdAsked(self._addresses[node], f, node, who))
        return self._changes[-1]

    def _nowhere(self) -> str:
        """Return a new address on the node's own host: a removed member cannot return with its old one."""
        self._added += 1
        return f"http://127.1.{self._added // 250 % 250}.{self._added % 250 + 1}:1"

    def _last_reads(self, key: str) -> list[Asked]:
        """Read through the leader, which informs the others of the commit index, then read the others' own data."""
        (first,) = self._answered([self.ask("read", self._first, key, None)])
        others = [node for node in self.nodes if node != self._first]
        held: list[Asked] = [EtcdAsked(self._addresses[node], HELD, node, key, None) for node in others]
        return [first, *self._answered(held)]

    def even(self) -> None:
        self._peers.give_up_proposals()
        self._entering.update(dict.fromkeys(self._start_again()))
        self._entered()
        if self._changes:
            self._led()
            self._as_before()
        self.start = self._led()

    def _entered(self) -> None:
        """Make all restarted nodes serve clients. Each must first publish its name in the log.

        A node proposes that only once in 25 s. A proposal that it forwarded is sent again here. If the node was itself
        the leader, and was replaced too early, the proposal is lost, and the node is restarted.
        """
        deadline, within_s = time.monotonic() + self.even_s, self.serves_s
        while self._entering:
            self._pump(lambda: self._take_messages(self.nodes, 1.0), self.even_s)
            self._led()
            self.give_all(one for one in self._entering.values() if one is not None)
            asked: list[Asked] = [EtcdAsked(self._addresses[node], HELD, node, _NOBODYS) for node in self._entering]
            silent = [one.node for one in self._answered(asked, within_s) if one.outcome is not Outcome.OK]
            if silent and time.monotonic() > deadline:
                raise RaftmonError(f"{', '.join(silent)} served no client {self.even_s:g} s after a schedule")
            for node in silent:
                self.kill(node)
            self._entering = dict.fromkeys(self._start_again())
            within_s *= _PATIENCE

    def _led(self) -> Start:
        """Make the first node the leader. If it lacks entries, another one leads until all nodes have them."""
        others = [node for node in self.nodes if node != self._first]
        deadline = time.monotonic() + self.even_s
        node, turn, within_s = self._first, 0, self.election_s
        while time.monotonic() < deadline:
            start = self._elected(node, within_s)
            if start is not None and node == self._first:
                return start
            if start is None:
                turn += 1
                within_s *= _PATIENCE
                node = (self._first, *others)[turn % len(self.nodes)]
            else:
                node = self._first
        raise RaftmonError(f"no node of {', '.join(self.nodes)} leads all others {self.even_s:g} s after a schedule")

    def _take_messages(self, nodes: Iterable[str], within_s: float) -> bool:
        targets = (f"{self._addresses[node]}:{ETCD_PEER_PORT}" for node in nodes)
        return all(http_date(target, "/version", within_s) is not None for target in targets)

    def _as_before(self) -> None:
        deadline = time.monotonic() + self.even_s
        address = self._addresses[self._first]
        while time.monotonic() < deadline:
            there = EtcdAsked(address, LIST, self._first)
            self._answered([there])
            if there.outcome is Outcome.OK and not there.strangers:
                self._changes.clear()
                return
            for stranger in there.strangers:
                self._answered([EtcdAsked(address, REMOVE, self._first, stranger)])
        raise RaftmonError(f"a member that a schedule added is still there {self.even_s:g} s after it")

    def _elected(self, node: str, within_s: float) -> Start | None:
        """Make a node the leader, and wait until all have its log. Return None if it does not win in time."""
        self.stand(node)
        last, known, led = 0, dict.fromkeys(self.nodes, 0), 0
        answered: dict[str, float] = {}

        def note(one: TakenMessage) -> None:
            nonlocal last, led
            if one.kind == "MsgApp" and one.source == node and one.term >= self._top:
                led, last = one.term, max(last, one.index + one.entries)
            elif one.kind == "MsgAppResp" and one.target == node and one.term == led:
                known[one.source] = max(known[one.source], one.index)
            elif one.kind == "MsgVoteResp" and one.target == node and one.term >= self._top:
                answered[one.source] = time.monotonic()

        def over() -> bool:
            if last:
                return all(known[other] >= last for other in self.nodes if other != node)
            return len(answered) == len(self.nodes) - 1 and time.monotonic() - max(answered.values()) > self.wins_s

        return Start(node, led, last) if self._pump(over, within_s, note) and last else None

    def _forge(self, kind: str, source: str, target: str, *, term: int = 0, reject: bool = False) -> None:
        self._peers.learn(target)
        ids = self._peers.ids
        self._post(target, encode_message(KINDS.index(kind), ids[source], ids[target], term=term, reject=reject))

    def _post(self, target: str, raw: bytes) -> None:
        try:
            self._peers.post(target, raw)
        except OSError as error:
            raise RaftmonError(f"{target} takes no message: {error}") from error
