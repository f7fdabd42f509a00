"""Sends a group of requests in one context: to a node of some role, as some user, from a client of some behaviour."""

from __future__ import annotations

import enum
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.model.call import ANONYMOUS, ApiCall, Behaviour, Route
from raftmon.adapters.etcd.model.operations import kind_of, walk
from raftmon.adapters.etcd.model.outcome import ExpectedError
from raftmon.adapters.etcd.scripts.session import Session
from raftmon.adapters.etcd.scripts.watching import Watching

LEASE_S = 3600
_LEASES_PER_SENDER = 10
_KEY_FIELDS = ("key", "range_end")
_CHANGES_OF_MEMBERS = ("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote")
_NEED_RESPONSE = ("MemberAdd", "Authenticate", "AuthEnable", "AuthDisable", "Downgrade")
"""A client never gives up on these, because the next requests depend on the response."""


class Receiver(enum.StrEnum):
    """The node that gets the requests."""

    LEADER = "the leader"
    FOLLOWER = "a follower"
    EACH_VOTER = "each voter in turn"
    LEARNER = "the learner"


def _may_fail_at_read(call: ApiCall) -> bool:
    """Whether a call is a transaction that writes and reads. These must not fail, see ``key_requests.py``."""
    if call.method != "Txn" or call.route is not Route.LOG:
        return False
    return any(kind_of(part) == "get" and depth == 1 for part, depth in walk(call.request))


class Sender:
    """Each sender has its own keys, leases and names, by its ``number``. A key that is given as text gets its prefix.

    ``after_each`` is called with each call and whether it was executed. A sender that ``is_brief`` leaves out a
    request if one of its kind has been refused for the same reasons.
    """

    def __init__(
        self,
        session: Session,
        number: int,
        receiver: Receiver = Receiver.LEADER,
        user: str = ROOT,
        behaviour: Behaviour = Behaviour.WAITS,
    ) -> None:
        self.session = session
        self.number = number
        self.prefix = f"r{number:03}/"
        self.lease = _LEASES_PER_SENDER * (number + 1)
        self.after_each: Callable[[ApiCall, bool], None] = lambda _call, _is_executed: None
        self.is_brief = False
        self._refused: set[tuple[str, frozenset[ExpectedError]]] = set()
        self._receiver = receiver
        self._user = user or ANONYMOUS
        self._behaviour = behaviour
        self._turn = 0
        self._streams: dict[tuple[str, str], Watching] = defaultdict(lambda: Watching(session))

    @property
    def revision(self) -> int:
        """The store's revision."""
        return self.session.model.store.revision

    def read_pair(self, key: str) -> list[Any]:
        """Return a key's value, create revision, mod revision, version and lease from the model."""
        return list(self.session.model.store.keys.get(self.prefix + key, ["", 0, 0, 0, 0]))

    def stock(self) -> None:
        """Let root write the keys a, b and c, which have another order by each property. b has the sender's lease."""
        self.session.ask("LeaseGrant", ID=self.lease, TTL=LEASE_S)
        for keys in ("c", "ac", "bc", "a"):
            puts = [
                {"key": key, "value": {"a": b"2", "b": b"1", "c": b"3"}[key], "lease": self.lease * (key == "b")}
                for key in keys
            ]
            self.session.ask("Txn", success=self._add_prefix([{"request_put": put} for put in puts]))

    def _add_prefix(self, value: Any, field: str = "") -> Any:
        if isinstance(value, dict):
            return {name: self._add_prefix(inner, name) for name, inner in value.items()}
        if isinstance(value, list):
            return list(map(self._add_prefix, value))
        return (self.prefix + value).encode("latin-1") if field in _KEY_FIELDS and isinstance(value, str) else value

    def _choose_node(self) -> str:
        session = self.session
        voters = session.model.membership.voters
        self._turn += 1
        match self._receiver:
            case Receiver.LEADER:
                return session.leader
            case Receiver.FOLLOWER:
                return session.followers[0]
            case Receiver.EACH_VOTER:
                return voters[self._turn % len(voters)]
        return next(node for node in session.model.membership.nodes if node not in voters)

    def __call__(self, method: str, /, **fields: Any) -> None:
        """Send a request, if the release has it. If only the context forbids it, root then makes the change."""
        session = self.session
        if method not in session.methods:
            return
        call = session.make_call(method, self._add_prefix(fields), self._choose_node(), self._user, self._behaviour)
        if _may_fail_at_read(call):
            call = replace(call, user=call.user and ROOT)
        if self.is_brief:
            reasons = (method, frozenset(session.predict(call).required_refusals))
            if reasons not in self._refused and not self._send(call):
                self._refused.add(reasons)
        elif not self._send(call):
            self._make_up_for(call)
        elif call.behaviour is Behaviour.REPEATS:
            self.send_as(call.user or self._user, method, **fields)

    def _make_up_for(self, call: ApiCall) -> None:
        """Let root send a refused change, so that the next requests find the state that they were written for."""
        session = self.session
        if call.route is not Route.LOG:
            return
        of_root = replace(call, node=session.leader, user=call.user and ROOT, behaviour=Behaviour.WAITS)
        prediction = session.predict(of_root)
        if not prediction.required_refusals and prediction.after != session.model:
            self._send(of_root)

    def send_as(self, user: str, method: str, /, **fields: Any) -> None:
        """Send a request once, as this user."""
        call = self.session.make_call(method, self._add_prefix(fields), self._choose_node(), user, self._behaviour)
        self._send(call)

    def _send(self, call: ApiCall) -> bool:
        """Send a call, and return whether it was executed."""
        session = self.session
        if call.method == "Watch":
            return self._streams[call.node, call.user].create(call) is not None
        if call.method in _CHANGES_OF_MEMBERS and session.model.membership.leader:
            session.ask("Alarm")  # etcd before 3.6 may drop a change that directly follows another
        if self._can_give_up(call):
            session.send(call, self._give_up)
            return True
        is_executed = session.send(call) is not None
        self.after_each(call, is_executed)
        return is_executed

    def _can_give_up(self, call: ApiCall) -> bool:
        """Whether the client gives up on this call. The model must know its effect without the response."""
        session = self.session
        if call.behaviour is not Behaviour.GIVES_UP or call.route is not Route.LOG or call.method in _NEED_RESPONSE:
            return False
        lacks_id = call.method == "LeaseGrant" and not call.request.ID
        return not (lacks_id or session.adapter.peers_use_tls or session.predict(call).refusals)

    def _give_up(self, call: ApiCall, token: str, timeout_s: float) -> Any:
        """Cancel a call while its entry is only in the leader's log. Then let the entry be committed."""
        session = self.session
        monitor = session.cluster.inner.monitor
        assert monitor is not None
        index = session.probe("Status", session.leader).raftIndex
        rule = monitor.add(f"MsgApp last_index > {index} hold")
        try:
            response = session.connect(call.node).send_and_cancel(call, token, timeout_s, monitor.held)
        finally:
            monitor.remove(rule)
        if response is None:
            session.await_entry(index + 1)
        return response

    def conclude(self) -> None:
        """Check the events of the watchers, and end them."""
        while self._streams:
            self._streams.popitem()[1].conclude()
