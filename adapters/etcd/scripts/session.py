"""Sends requests to a cluster one at a time, and compares each outcome with the model."""

from __future__ import annotations

import contextlib
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, NoReturn, TypeVar, cast

from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.model.call import ANONYMOUS, FORGER, ApiCall, Behaviour, Route
from raftmon.adapters.etcd.model.membership import ListedMember
from raftmon.adapters.etcd.model.operations import kind_of
from raftmon.adapters.etcd.model.outcome import Standing, compare
from raftmon.adapters.etcd.model.server import Prediction, ServerModel
from raftmon.adapters.etcd.scripts.connection import CallError, Connection
from raftmon.adapters.etcd.services import Method
from raftmon.driver.analysis.anomalies.known_bugs import Precondition
from raftmon.driver.testing.fixtures.anomalies import Anomaly, AnomalyJudge
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.first_try import find_excuse, mark_if_suspicious
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken
from raftmon.driver.testing.server_features.features import REQUEST_S, await_result, require_no_crash, scale_limit_s
from raftmon.setup.util.waiting import attempt, until

T = TypeVar("T")

PASSWORD = "secret"
_TOKENS = {"": "", ANONYMOUS: "", FORGER: "forged.1"}
_TOKEN_S = 120.0  # etcd forgets a token after 300 s
_HOPELESS_S = 0.03
"""The time limit of a request that must not succeed, because there is no quorum."""
_EFFECT_TIMEOUTS = 3
_EXIT_S = 0.2  # from the end of a node's connections to that of its process
_PROBE_S = 2.0
_POLL_S = 0.005
_CONNECTED_S = 6.0
"""etcd changes its members only if they have been connected for 5 s."""
_TRANSIENT = (
    "UNAVAILABLE",
    "DEADLINE_EXCEEDED",
    "deadline exceeded",
    "timed out",
    "proposal dropped",
    "too many requests",
)
"""Parts of the errors that a disturbed cluster returns."""
_NEED_KNOWN_LEADER = ("Status", "MoveLeader")


class Session:
    """The only client of a new cluster. A wrong outcome raises Anomaly, unless it is a known bug that does no damage.

    No request is repeated. One that fails for a reason that the recording shows raises NotSetUp. ``sent`` counts the
    requests by method.
    """

    def __init__(self, cluster: TestCluster, judge: AnomalyJudge, methods: Mapping[str, Method]) -> None:
        self.cluster = cluster
        self.adapter = cast("EtcdAdapter", cluster.inner.adapter)
        self.judge = judge
        self.methods = methods
        self.model = ServerModel("")
        self.sent: Counter[str] = Counter()
        self.timeout_s = scale_limit_s(cluster, REQUEST_S)
        self.identity = self.adapter.tls.for_client_port
        self.has_web_tokens = (self.adapter.flag("auth-token") or "").startswith("jwt")
        self._connections: dict[str, Connection] = {}
        self._tokens: dict[str, tuple[str, float]] = {}
        self._current: set[str] = set()  # the nodes that have applied all entries
        self._lag_only_keys: set[str] = set()  # those that have applied all but changes of keys
        self._waits = True
        self._events: list[str] = []
        self._connected_s = time.monotonic()
        self._leader_known_ns = time.monotonic_ns()

    def begin(self, restored: ServerModel | None = None) -> None:
        """Give the model the cluster's members and settings, and the data that it has been ``restored`` to."""
        self._tokens.clear()
        node = self.cluster.nodes[0]
        status = await_result(self.cluster, partial(self.probe, "Status", node), f"{node} did not report its status")
        self.model = ServerModel(status.version, status.header.cluster_id)
        if restored is not None:
            self.model.store = restored.store
            self.model.accounts = restored.accounts
        self.model.store.most_operations = int(self.adapter.flag("max-txn-ops") or self.model.store.most_operations)
        membership = self.model.membership
        membership.most_learners = int(self.adapter.flag("max-learners") or membership.most_learners)
        for member in self.probe("MemberList", node).members:
            membership.members[member.ID] = ListedMember(member.name, frozenset(member.peerURLs))
        self.recover()

    @property
    def leader(self) -> str:
        """The leader, or any voter if there is no quorum."""
        return self.model.membership.leader or self.model.membership.voters[0]

    @property
    def followers(self) -> list[str]:
        """The other voters that are not absent."""
        return [node for node in self.model.membership.voters if node != self.leader]

    def connect(self, node: str) -> Connection:
        """Return the connection to a node."""
        if node not in self._connections:
            endpoint = Endpoint.of_node(self.cluster.inner.topology.host(node), tls=self.identity)
            self._connections[node] = Connection(endpoint, self.methods)
        return self._connections[node]

    def close(self) -> None:
        """Close all connections. The next request opens a new one."""
        while self._connections:
            self._connections.popitem()[1].close()

    def make_call(
        self,
        method: str,
        fields: Mapping[str, Any],
        node: str = "",
        user: str = ROOT,
        behaviour: Behaviour = Behaviour.WAITS,
    ) -> ApiCall:
        """Return a call, by default that of root to the leader."""
        request = self.methods[method].request_class(**fields)
        return ApiCall(method, request, node or self.leader, user if self.model.accounts.is_enabled else "", behaviour)

    def ask(self, method: str, node: str = "", /, **fields: Any) -> Any:
        """Return ``send`` for a request of root, by default to the leader."""
        return self.send(self.make_call(method, fields, node))

    def require(self, method: str, /, **fields: Any) -> Any:
        """Return ``ask`` for a request that the test depends on. A known bug that refuses it ends the test."""
        if (response := self.ask(method, **fields)) is None:
            self.judge.end_if_known()
            raise NotSetUp(f"{self.leader} refused {method}")
        return response

    def probe(self, method: str, node: str, /, **fields: Any) -> Any:
        """Send a request of root that the model does not see, to wait for a condition. Raises CallError."""
        call = self.make_call(method, fields, node)
        if call.user and ROOT not in self._tokens:
            login = self.make_call("Authenticate", {"name": ROOT, "password": PASSWORD}, node)
            self._tokens[ROOT] = self.connect(node).send(login, "", _PROBE_S).token, time.monotonic()
        return self.connect(node).send(call, self._tokens[ROOT][0] if call.user else "", _PROBE_S)

    def get_token(self, user: str) -> str:
        """Return a user's token, after a login if need be."""
        if user in _TOKENS:
            return _TOKENS[user]
        if self.model.accounts.users[user].password is None:  # the connection's certificate names the user
            return ""
        is_old = user in self._tokens and time.monotonic() - self._tokens[user][1] > _TOKEN_S
        if user not in self._tokens or (is_old and self.model.membership.leader):
            fields = {"name": user, "password": self.model.accounts.users[user].password}
            self.send(self.make_call("Authenticate", fields, user=""))
        return self._tokens[user][0]

    def predict(self, call: ApiCall) -> Prediction:
        """Return what would happen to a call."""
        return self.model.predict(call, self.methods[call.method].response_class())

    def send(self, call: ApiCall, transmit: Callable[[ApiCall, str, float], Any] | None = None) -> Any:
        """Send a call, check its outcome, and return the response, or None if it was refused.

        ``transmit`` replaces ``Connection.send``. It returns None for a call that it has abandoned in the leader's log.
        """
        token = self.get_token(call.user)
        if self._waits and call.method != "Authenticate":
            self.await_applied(self._list_deciding(call))
        is_hopeless = not self.model.membership.leader and call.route is not Route.LOCAL
        timeout_s = _HOPELESS_S if is_hopeless and call.behaviour is not Behaviour.REQUIRES_LEADER else self.timeout_s

        self.sent[call.method] += 1
        sent_ns = time.monotonic_ns()
        response, error = attempt(
            partial(transmit or self.connect(call.node).send, call, token, timeout_s), (), (CallError,)
        )
        self.model.store.sent_s = sent_ns / 1e9
        accounts = self.model.accounts
        try:
            if error is not None:
                self._check_refusal(call, error, sent_ns)
            elif response is not None:
                self.check(call, response)
            elif not (prediction := self.predict(call)).required_refusals:
                self.model = prediction.after
        except Anomaly:
            if call.method in _NEED_KNOWN_LEADER:
                self._require_same_leader()
            raise

        if self.model.accounts != accounts:
            self._forget_tokens(call)
        self._note_entry(call, response, sent_ns)
        return response

    def _check_refusal(self, call: ApiCall, error: Exception, sent_ns: int) -> None:
        prediction = self.predict(call)
        matching = [refusal for refusal in prediction.refusals if refusal.text in str(error)]
        if any(refusal.standing is not Standing.WRONG for refusal in matching):
            return
        failure = f"{self.name_node(call.node)} refused {call}"
        if required := prediction.required_refusals:
            failure += f' with another error than "{required[0].text}"'
        # If the release has a bug that causes this very refusal, a disturbance at the same time is no excuse.
        if matching and self.judge.recognize(Anomaly(matching[0].symptom, f"{failure}: {error}")):
            return
        with self.judge.tolerating():
            self.fail(matching[0].symptom if matching else f"{call.method} refused", failure, error, sent_ns)

    def fail(self, symptom: str, failure: str, error: Exception, sent_ns: int) -> NoReturn:
        """Raise Anomaly for a request that should have succeeded, or NotSetUp if the cluster was disturbed."""
        if any(part in str(error) for part in _TRANSIENT):
            time.sleep(_EXIT_S)
            require_no_crash(self.cluster, failure)
            if excuse := find_excuse(self.cluster, sent_ns, self.model.membership.nodes):
                mark_if_suspicious(self.cluster, error, symptom, sent_ns, self.model.membership.nodes)
                raise NotSetUp(f"{failure}, but {excuse}: {error}") from error
        raise Anomaly(symptom, f"{failure}: {error}")

    def check(self, call: ApiCall, response: Any, subject: str = "") -> None:
        """Check a response, and apply its call to the model. ``subject`` replaces the method in a symptom."""
        self.model.store.received_s = time.monotonic()
        subject = subject or ("keys-only read" if getattr(call.request, "keys_only", False) else call.method)
        prediction = self.model.predict(call, response)
        node = self.name_node(call.node)
        for refusal in prediction.required_refusals:
            duty = f'with "{refusal.text}"' if refusal.text else "without a quorum"
            with self.judge.tolerating():
                raise Anomaly(refusal.symptom, f"{node} accepted {call}, which it must refuse {duty}", refusal.also)

        self.model = prediction.after
        for difference in compare(response, prediction.response or {}):
            with self.judge.tolerating():
                raise Anomaly(
                    f"{subject} with wrong {difference.field}", f"{node} answered {call} with {difference.text}"
                )

    def name_node(self, node: str) -> str:
        """Return a node with its role."""
        membership = self.model.membership
        role = "leader" if node == membership.leader else "follower" if node in membership.voters else "learner"
        return f"the {role} {node}"

    def _require_same_leader(self) -> None:
        """Raise NotSetUp if the model may have missed an election."""
        if excuse := find_excuse(self.cluster, self._leader_known_ns, self.model.membership.nodes):
            expected = self.model.membership.leader
            if attempt(self._find_agreed_leader)[0] != (expected or None):
                raise NotSetUp(f"{expected or 'no node'} should have been the leader, but {excuse}")

    def _forget_tokens(self, call: ApiCall) -> None:
        """Forget the tokens that a change of the accounts has ended. Any change ends all JSON Web Tokens."""
        if not self.model.accounts.is_enabled or self.has_web_tokens:
            self._tokens.clear()
        elif call.method in ("UserDelete", "UserChangePassword"):
            self._tokens.pop(call.request.name, None)

    def _note_entry(self, call: ApiCall, response: Any, sent_ns: int) -> None:
        if call.method == "Authenticate" and response is not None:
            self._tokens[call.request.name] = response.token, time.monotonic()
        if call.method == "MoveLeader" and call.node != self.leader and response is not None:
            self._require_successor(call, sent_ns)
        elif call.route is Route.LOG and self.model.membership.leader:
            self._current = self._current & {call.node} if response is None else {call.node}
            self._lag_only_keys = self._current | (self._lag_only_keys if kind_of(call.request) else set())

    def _require_successor(self, transfer: ApiCall, sent_ns: int) -> None:
        """Require that all members follow the target of a MoveLeader that has succeeded."""
        target = self.leader
        self._await_leader()
        if self.leader == target:
            return
        failure = f"{transfer.node} accepted {transfer}, and then {self.leader} led instead of {target}"
        if excuse := find_excuse(self.cluster, sent_ns, self.model.membership.nodes):
            raise NotSetUp(f"{failure}, but {excuse}")
        raise Anomaly("MoveLeader without effect", failure)

    def _list_deciding(self, call: ApiCall) -> set[str]:
        """Return the nodes that must have applied all entries if a call is to have the model's outcome."""
        if kind_of(call.request) and call.route is not Route.LOCAL and call.node in self._lag_only_keys:
            return set()
        asks_leader = call.route is Route.LEADER or call.method.startswith("Member")
        return {call.node, self.leader} if asks_leader else {call.node}

    @contextlib.contextmanager
    def without_waiting(self) -> Iterator[None]:
        """Send the requests of a block at once, because the test keeps a node from applying them."""
        self._waits = False
        try:
            yield
        finally:
            self._waits = True

    @contextlib.contextmanager
    def naming_crash(self, node: str, last_word: str, symptom: str) -> Iterator[None]:
        """Give a node's crash with this message its own symptom, by which a known bug is recognized."""
        try:
            yield
        except RuleBroken as error:
            if last_word in self.cluster.inner.node_processes[node].last_word():
                raise Anomaly(symptom, str(error)) from error
            raise

    def await_applied(self, nodes: set[str] | None = None) -> None:
        """Wait until nodes have applied all that the leader has committed. The default is all that are not absent."""
        if not (behind := set(self.model.membership.nodes if nodes is None else nodes) - self._current):
            return
        if self.model.accounts.is_enabled:
            self.get_token(ROOT)
        index = self._await_status(self.leader, 0).raftIndex
        for node in behind:
            self._await_status(node, index)
        self._current |= behind
        self._lag_only_keys |= behind

    def await_entry(self, index: int) -> None:
        """Wait until every node has applied an entry for which no response comes."""
        self._await_status(self.leader, index)
        self._current.clear()
        self.await_applied()

    def _await_status(self, node: str, applied_index: int) -> Any:
        began_ns = time.monotonic_ns()
        last_error: Exception | None = None

        def read_status() -> Any:
            nonlocal last_error
            status, last_error = attempt(partial(self.probe, "Status", node), (), (CallError,))
            return status if status and status.raftAppliedIndex >= applied_index else None

        if not (status := until(read_status, self.timeout_s, _POLL_S)):
            error = last_error or CallError(f"the wait timed out after {self.timeout_s:.0f} s")
            self.fail("not applied", f"{self.name_node(node)} did not apply the committed entries", error, began_ns)
        return status

    def recover(self) -> None:
        """After an event, wait until all nodes that are not absent follow one leader, and have applied its log."""
        if self.adapter.peers_use_tls and self.sent["Compact"] and self.cluster.inner.restarted():
            self.judge.happened.add(Precondition.INTERRUPTED_COMPACTION)  # no message shows it
        self._tokens.clear()
        self._await_leader()
        self._connected_s = time.monotonic()

    def _await_leader(self) -> None:
        def find_leader() -> str | None:
            try:
                if leader := self._find_agreed_leader():
                    for node in self.model.membership.voters:
                        self.probe("Alarm", node)  # this passes through the log, whichever alarm is raised
            except CallError:
                self._tokens.clear()  # a snapshot does not contain them
                raise
            return leader

        leader = await_result(self.cluster, find_leader, "the members did not serve again", RuleBroken)
        self.model.membership.leader = leader
        self._leader_known_ns = time.monotonic_ns()
        self._current.clear()
        self.await_applied()

    def _find_agreed_leader(self) -> str | None:
        membership = self.model.membership
        leaders = {self.probe("Status", node).leader for node in membership.nodes}
        return next((node for node in membership.voters if leaders == {membership.find_id(node)}), None)

    def begin_event(self, description: str) -> None:
        """Let later anomalies say that they follow this event."""
        self._events.append(description)
        self.judge.occasion = f"after {', then '.join(self._events)}"

    def fetch(self, node: str, path: str) -> tuple[int, str]:
        """Return the status and the text of one of a node's HTTP pages. Raises CallError."""
        return self.connect(node).fetch(path, self.timeout_s)

    def expect_page(self, node: str, path: str, *, is_healthy: bool) -> None:
        """Require that one of a node's health checks passes, or that it fails."""
        sent_ns = time.monotonic_ns()
        status, text = self.fetch(node, path)
        if status == HTTPStatus.OK and not is_healthy:
            raise Anomaly("health check", f"{node} passes its check {path}, although it cannot serve")
        if status != HTTPStatus.OK and is_healthy:
            self.fail("health check", f"{node} fails its check {path}", CallError(f"UNAVAILABLE: {text}"), sent_ns)

    def await_effect(self, ask: Callable[[], T | None], failure: str) -> T:
        """Return the first true result of ``ask``, for what etcd does by itself within seconds."""
        began_ns = time.monotonic_ns()
        limit_s = _EFFECT_TIMEOUTS * self.timeout_s
        if not (result := until(lambda: attempt(ask, (), (CallError,))[0], limit_s, 0.1)):
            # A disturbance at the start is the test's own, and has left enough time.
            settled_ns = began_ns + int(self.timeout_s * 1e9)
            self.fail("no effect", failure, CallError(f"the wait timed out after {limit_s:.0f} s"), settled_ns)
        return result

    def read_metric(self, node: str, name: str) -> float:
        """Return the sum of a node's metric over all labels."""
        return sum(map(float, re.findall(rf"^{name}\b.* (\S+)$", self.fetch(node, "/metrics")[1], re.MULTILINE)))

    def await_connected(self) -> None:
        """Wait until etcd's checks of membership changes regard the members as they have been since ``recover``."""
        time.sleep(max(0.0, self._connected_s + _CONNECTED_S - time.monotonic()))
