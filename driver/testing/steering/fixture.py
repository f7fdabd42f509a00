"""The fixture ``raft``: elections, writes and crashes on top of a steered network."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Any, NoReturn, TypeVar

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Inspect, Joinable, Leader, LocalRead
from raftmon.adapters.hooks import CRASH, POWER_CUT, hooks, why_not_survived
from raftmon.driver.run import final_reads
from raftmon.driver.run.cluster.group_choice import choose_group
from raftmon.driver.run.faults.disks import NOTHING_LOST, describe_loss
from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.driver.testing.bounds.catch_up import bound_catch_up
from raftmon.driver.testing.fixtures.blocks import block
from raftmon.driver.testing.fixtures.client_host import stays_on_router
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.first_try import first_try
from raftmon.driver.testing.fixtures.hosts import resolve_hosts, takes_nodes
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.fixtures.steerable import FOLLOW_STREAMS
from raftmon.driver.testing.outcomes import BadVerdict, Ending, NotSetUp, RuleBroken, not_applicable
from raftmon.driver.testing.progress.watch import ProgressWatch
from raftmon.driver.testing.steering.advice import describe_missing_election
from raftmon.driver.testing.steering.clients import NodeClient, is_connection_failure
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    exchange,
    pre_votes,
    votes,
)
from raftmon.driver.testing.steering.healing import Recovery
from raftmon.driver.testing.steering.network import SteeredNetwork
from raftmon.driver.testing.steering.pending import Pending, Proposal
from raftmon.driver.testing.steering.rule_names import names_rules
from raftmon.monitor.raft.codecs.by_names.nesting import IDS_PER_TERM
from raftmon.setup.disks.pages import CutShare
from raftmon.setup.errors import RaftmonError
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.events import NodeLostPower
from raftmon.setup.util.numeric_order import sort_numerically

T = TypeVar("T")

_REQUEST_S = 3.0
_FOLLOWER_ATTEMPTS = 3
_KEYS_TO_FIND_GROUPS = 12
_SILENT_TIMEOUTS = 1.5


@stays_on_router(but=("client", "begin", "begin_write", "propose", "write", "read"))
class TestRaft(SteeredNetwork):
    """The fixture ``raft``: steers the messages of one Raft group, while the nodes' timers run.

    A test begins with equal logs. ``nodes`` then has the leader first, ``term`` is the leader's term, and ``index`` is
    the last entry of all logs. ``cluster``, ``monitor`` and ``members`` are the other fixtures.

    A *condition* is a filter, such as ``n1->n2 MsgVote term > 3``. It finds a message whether that arrived or not.
    ``expect`` and ``sent`` search only the current *step*, which begins with each ``only``, ``allow_all``, ``release``
    and ``elect``. A wait that does not succeed in time raises NotSetUp.
    """

    __test__ = False

    def __init__(self, cluster: TestCluster, monitor: TestMonitor) -> None:
        super().__init__(cluster, monitor)
        self.members = cluster.members
        self.nodes = list(cluster.nodes)
        self.term = 0
        self.index = 0
        self.keys: list[str] = []  # the results of new_key
        self._numbers = itertools.count(1)
        self._keys_are_decoded = False
        self.needs_greeting = False  # whether a node may send nothing on a new connection until its peer has responded
        self._clients: list[NodeClient] = []
        self._chosen_leader = ""
        self._deposed_early: set[str] = set()
        self._paused: set[str] = set()
        self._gone: set[str] = set()
        self._listeners_at_crash: dict[str, int] = {}
        self._power_cuts: list[NodeLostPower] = []
        self.has_only_killed = False  # whether a crash lacked disks for a power cut

    @property
    def leader(self) -> str:
        """The leader at the last ``settle``."""
        return self.nodes[0]

    def choose_group_of_keys(self) -> contextlib.AbstractContextManager[object]:
        """Let "the leader" be that of the Raft group with the test's keys. If there are several, it does not apply."""
        groups = set()
        if self.cluster.inner.find_busiest_group():
            began_ns = self.now()
            for _ in range(_KEYS_TO_FIND_GROUPS):
                with contextlib.suppress(Definite, Indefinite):
                    self.cluster.client(self.leader).write(self.new_key(), 0)
            self.catch_up()
            appends = self._log.select('MsgApp key has "key0"', began_ns)
            groups = {append.group for append in appends or self._log.select("MsgApp entries > 0", began_ns)}
        if len(groups) > 1:
            not_applicable(f"the keys are spread over {len(groups)} Raft groups, and the test needs them in one")
        return choose_group(min(groups, default=None))

    def __repr__(self) -> str:
        return "raft"  # pytest prints it in each step of a failed assertion

    def prepare(self) -> None:
        """Bring the cluster into the state in which a test begins."""
        self.within(self._has_finished_start, self.patience_s)  # a rule may prevent it, and few tests depend on it
        self.settle()

    def _has_finished_start(self) -> bool:
        inner = self.cluster.inner
        hosts = [inner.topology.host(node) for node in inner.alive()]
        return bool(hooks(inner.adapter).has_finished_start(hosts, _REQUEST_S))

    @names_rules
    def settle(self) -> None:
        """Let all messages arrive until the running nodes have equal logs. Set ``nodes``, ``term`` and ``index``."""
        self.allow_all()
        self.until(self._write_to_all, "a write that reaches all nodes")
        self._chosen_leader = self.leader
        self.need_all_read()

        # A cluster that grew from one node has had no election, and only an election shows whether it has pre-vote.
        if not self._log.select(ASKS):
            self.only()
            self.expect(ASKS)
            self.settle()

        self._learn_transport()
        self.needs_greeting = self._log.has_greetings()
        self._unread = self._count_unread()
        self.step_ns = self.now()

    def _write_to_all(self) -> bool:
        leader = self.cluster.inner.leader()
        if leader is None:
            return False

        began_ns = self.now()
        key = self.new_key()
        with self._first_try(f"a write through {leader}"):
            NodeClient(self.cluster, leader, _REQUEST_S).write(key, 0)
        self.catch_up()

        appends = self._log.select(f'source {leader} MsgApp key has "{key}"', began_ns)
        self._keys_are_decoded = bool(appends)
        appends = appends or self._log.select(f"source {leader} MsgApp entries > 0", began_ns)
        if not appends:
            return False

        followers = [node for node in self.cluster.inner.alive() if node != leader]
        self.nodes = [leader, *followers]
        self.group = appends[-1].group
        self.term = appends[-1].term
        self.index = self._last_sent(leader, began_ns)
        acks = [f"{node}->{leader} MsgAppResp index >= {self.index}" for node in followers]
        return all(self.sent(ack, accepted, after=began_ns, within_s=_REQUEST_S) for ack in acks)

    def _last_sent(self, leader: str, after_ns: int = 0) -> int:
        """Return the last entry that a node has sent in the latest term in which it led."""
        appends = self.peek(f"source {leader} {LEADS}", after=after_ns)
        return max(((append.term, max(append.index, append.last_index)) for append in appends), default=(0, 0))[1]

    def require_progress(self, gone: Collection[str] = ()) -> str:
        """Heal everything, then require that the nodes have a leader and equal logs. Return a line for ``kept``.

        The nodes in ``gone`` are exempt, and are killed. All rules of the test are removed, and all other nodes run
        again. They must be a majority, and pass the final check of every run. The test fails sooner if the messages
        prove that they are stuck. A node in ``may_exit`` is not started again, and need not catch up. ``nodes``,
        ``term`` and ``index`` are set.
        """
        inner = self.cluster.inner
        gone = resolve_hosts(self.cluster, "raft.require_progress", gone)
        nodes = self._heal(gone)
        if len(nodes) < 2:
            self.need(not gone, "fewer than two nodes remain, so no message can show progress")
            return "fewer than two members remain"

        watch = ProgressWatch(inner, self._log, nodes, leaving=self.may_exit)
        with bound_catch_up(self.cluster, set(nodes) - self.may_exit):
            reign = Recovery(self, watch, self._require_alive).await_end()
        self.nodes = [reign.leader, *(node for node in nodes if node != reign.leader and node not in self.may_exit)]
        self.term = reign.term
        self.index = reign.last_index
        self.has_recovered = True
        return f"{reign.leader} leads term {reign.term}, and {', '.join(sort_numerically(self.nodes))} have equal logs"

    def heal_at_end(self) -> None:
        """Require progress after a test that has passed, unless its run is invalid anyway."""
        inner = self.cluster.inner
        if isinstance(inner, ObservedCluster) and inner.first_violation():
            return

        try:
            self.require_progress()
        except RuleBroken as error:  # but not the rule that the test is about
            raise BadVerdict(Ending.FAILED, f"after the heal at the end of the test, {error}") from None

    def _heal(self, gone: Collection[str]) -> list[str]:
        """Kill the nodes ``gone``, end all other faults, and return the nodes that must then make progress."""
        inner = self.cluster.inner
        self._require_alive()
        self._gone |= set(gone)
        inner.gone = self._gone | self.may_exit
        for node in self._gone & set(inner.alive()):
            FaultInjector(inner).inject("kill", node, host=False)

        if inner.spec.scripts or any(rule != FOLLOW_STREAMS for rule in inner.spec.rules):
            inner.lift_user_rules("for the heal")
        self.cluster.run.heal()
        self.remove_rules()

        for voter in inner.list_voters():  # even if the system does not promise to survive that
            if voter.name not in inner.gone and voter.name not in inner.alive():
                inner.start(voter.name)
        return list(inner.alive())

    def close(self) -> None:
        """Close the record of messages. The nodes that are gone or may exit need not work at the end of the test."""
        self.cluster.inner.gone = self._gone | self.may_exit
        super().close()

    # What the messages show about the system.

    @property
    def has_pre_vote(self) -> bool:
        """Whether nodes ask for pre-votes."""
        return bool(self._log.select("MsgPreVote"))

    @property
    def has_ranked_terms(self) -> bool:
        """Whether each term contains the id of its candidate, as in Openraft. No two candidates then share a term."""
        return self._log.has_ranked_terms()

    def advance_term(self, term: int, elections: int) -> int:
        """Return the lowest term that is this many elections after ``term``."""
        step = IDS_PER_TERM if self.has_ranked_terms else 1
        return (term // step + elections) * step

    def term_before(self, request: Message) -> int:
        """Return the term in which a node was when it started the election of this request."""
        if request.kind == "MsgVote":
            return self.advance_term(request.term, -1)

        # A pre-vote carries the next term in some systems and the current one in others. An election shows which.
        for vote in self.peek("MsgVote"):
            earlier = [asked for asked in self.peek(f"source {vote.source} MsgPreVote") if asked.id < vote.id]
            if earlier:
                return request.term - 1 if earlier[-1].term == vote.term else request.term
        raise NotSetUp("no election shows which term a pre-vote carries")

    @takes_nodes("raft", "nodes")
    def newest_term(self, *nodes: str) -> int:
        """Return the highest term that these nodes (default: all) have been in, as far as their messages show."""
        self.catch_up()
        sources = f"source {','.join(nodes)} " if nodes else ""
        messages = self.peek(f"{sources}not (MsgPreVote or MsgPreVoteResp)")
        return max([self.term, *(message.term for message in messages)])

    @takes_nodes("raft", "leader", "followers")
    def heartbeats(self, leader: str, *followers: str) -> str:
        """Return the condition for a leader's heartbeats to these nodes (default: all), and the responses."""
        responses = "MsgHeartbeatResp" if self._log.select("MsgHeartbeatResp") else "(MsgHeartbeatResp or MsgAppResp)"
        peers = followers or tuple(node for node in self.nodes if node != leader)
        return exchange(leader, peers, "MsgHeartbeat", responses)

    # Elections.

    @takes_nodes("raft", "nodes")
    @names_rules
    def stand(self, *nodes: str) -> list[Message]:
        """Drop all messages until these nodes start elections. Return their requests, which show their last entries."""
        self._silence(*nodes)
        closed_ns = self.now()
        return [self._await_candidacy(node, closed_ns) for node in nodes]

    def _await_candidacy(self, node: str, after_ns: int) -> Message:
        request = self.sent(f"source {node} {ASKS}", after=after_ns, within_s=self.patience_s)
        if request is None:
            if self.sent(f"source {node} {LEADS}", after=self.now(), within_s=self.quiet_s):
                advice = ": try traits.check_quorum = false" if self.traits.check_quorum else ""
                self._give_up(f"{node} to step down{advice}")
            self._give_up_on_election(node, self.peek(ASKS, after=after_ns))
        return request

    def _give_up_on_election(self, node: str, requests: Sequence[Message]) -> NoReturn:
        last = self._find_last_as_leader(node)
        is_deposed = last is not None and bool(requests) and last.id < requests[len(requests) // 2].id
        led_term = last.term if last and is_deposed else None
        self._give_up(describe_missing_election(node, requests, self.traits, led_term))

    def _find_last_as_leader(self, node: str) -> Message | None:
        """Return a node's last message as the leader, unless it has campaigned, followed or restarted since."""
        started_ns = self.cluster.inner.restarted().get(node, 0)
        own = self.peek(f"source {node} ({LEADS} or {ASKS} or MsgAppResp)", after=started_ns)
        return own[-1] if own and own[-1].kind in ("MsgApp", "MsgHeartbeat") else None

    def _silence(self, *nodes: str) -> None:
        """Drop all messages, and see to it that these nodes start elections, even one that leads."""
        self.only()
        if not (self.traits.check_quorum and self.traits.leader_stickiness):
            self.catch_up()
            for node in nodes:
                self._depose(node)

    def _depose(self, node: str) -> None:
        """End the term of a node if it leads: it learns of a later term, and keeps running with all its memory."""
        last = self._find_last_as_leader(node)
        if last is None:
            return

        request = f"target {node} MsgVote term > {last.term}"
        all_pre_votes = "MsgPreVote or MsgPreVoteResp"
        is_sticky = self.traits.leader_stickiness
        if not self.has_ranked_terms and (not is_sticky or self.traits.refuses_silently):
            self.only(request, all_pre_votes)
            self.expect(request, delivered)
            self.only()
            if not is_sticky or self.sent(f"source {node} {ASKS}", within_s=2 * self.traits.election_timeout_s[1]):
                return

        # This leader keeps its term at a request, so a response must bring the later term.
        self.only(all_pre_votes)
        candidate = self.expect(request).source
        refusals = f"{candidate}->{node} {FOLLOWS} term > {last.term}"
        self.only(f"{node}->{candidate} {LEADS} term = {last.term}", refusals)
        self.expect(f"source {node} {ASKS}")  # a single refusal may arrive after its call has timed out
        self.only()

    @takes_nodes("raft", "node", "others")
    @names_rules
    def get_ahead(self, node: str, *others: str, terms: int = 2) -> None:
        """Drop all messages, and pause the other nodes until the term of ``node`` exceeds theirs by ``terms``.

        Without pre-vote, a node that hears no leader votes for itself in one term after the other, so it can vote only
        for a candidate that is ahead. With pre-vote, terms do not rise, and this does nothing.
        """
        if self.has_pre_vote:
            return

        self._silence(node)
        self.overtake(node, *others, terms=terms)

    @takes_nodes("raft", "node", "others")
    @names_rules
    def overtake(self, node: str, *others: str, terms: int = 2) -> None:
        """Do ``get_ahead`` in the current step, in which ``node`` must start elections that it cannot win."""
        with self.paused(*others):
            self.await_term(node, self.advance_term(self.newest_term(*others), terms))

    @takes_nodes("raft", "node")
    def await_term(self, node: str, term: int, *, may_exceed: bool = True) -> None:
        """Wait until a candidate that cannot win has reached a term.

        A node that connects again and waits for a greeting sends nothing while all its peers are paused. Its term is
        then estimated from its timer: the wait errs on the long side with ``may_exceed``, and on the short side without
        it.
        """
        requests = f"source {node} MsgVote"
        has_listener = set(self.cluster.inner.alive()) - self._paused - {node}
        if has_listener or not self.needs_greeting:
            self.expect(f"{requests} term >= {term}")
            return

        shortest_s, longest_s = self.traits.election_timeout_s
        silence_s = _SILENT_TIMEOUTS * longest_s
        while (seen_term := self.newest_term(node)) < term:
            if not self.sent(f"{requests} term > {seen_term}", within_s=silence_s):
                climb_s = (term - seen_term) * (longest_s if may_exceed else shortest_s)
                time.sleep(max(0.0, climb_s - silence_s))
                return

    @takes_nodes("raft", "node", "voters")
    @names_rules
    def elect(self, node: str, *voters: str, also: Sequence[str] = ()) -> int:
        """Make a node the leader by the votes of ``voters`` (default: all), and return its term.

        The node's own timer starts the election. Afterwards only its heartbeats to the voters and the messages that
        ``also`` allows are delivered.
        """
        others = [other for other in self.cluster.inner.alive() if other != node]
        voters = voters or tuple(others)
        if self.has_pre_vote and not self.traits.check_quorum:
            self.stand(node, *voters)
        self.get_ahead(node, *others)

        self._chosen_leader = node
        last_led = max(message.term for message in self.peek(LEADS))
        former = f"{LEADS} term <= {last_led}"
        afterwards = [f"({condition}) and not ({former})" for condition in (self.heartbeats(node, *voters), *also)]
        self.only(pre_votes(node, *voters), votes(node, *voters), *afterwards)
        leads = f"{LEADS} term > {last_led}"
        if not self.sent(f"source {node} ({ASKS} or {leads})", within_s=self.patience_s):
            self._give_up_on_election(node, self.peek(ASKS, after=self.step_ns))
        return self.expect(f"source {node} {leads}").term

    # Operations of clients. The history records all of them.

    def new_key(self) -> str:
        """Return an unused key that is not a substring of any other key."""
        key = f"key{next(self._numbers):05}"
        self.keys.append(key)
        return key

    def begin(self, call: Callable[[], Any]) -> Pending:
        """Begin a call, such as a client's operation or a membership change, and do not wait for it."""
        return Pending(call)

    @takes_nodes("raft", "node")
    def client(self, node: str, timeout_s: float | None = None) -> NodeClient:
        """Return a new client that asks only this node.

        If it still asks another node, the test cannot report its property as ``kept``.
        """
        self._clients.append(NodeClient(self.cluster, node, timeout_s))
        return self._clients[-1]

    @takes_nodes("raft", "node")
    def begin_write(self, node: str, key: str | None = None, value: Any = 1) -> Proposal:
        """Begin a write through a node, by default of a new key. The result has no ``append`` and no ``index``."""
        client = self.client(node, self.patience_s)
        written = key or self.new_key()
        proposal = Proposal(lambda: client.write(written, value))
        proposal.key = written
        proposal.value = value
        return proposal

    @takes_nodes("raft", "leader")
    def propose(self, leader: str, key: str | None = None, value: Any = 1) -> Proposal:
        """Begin a write at a leader, and wait until the leader sends its entry, whether that arrives or not."""
        if not self._keys_are_decoded:
            self.catch_up()
        end = self._last_sent(leader)
        is_second = self.traits.concurrent_writes and end > self.index
        began_ns = self.now()
        proposal = self.begin_write(leader, key, value)
        self._clients.pop()  # the append shows which node got the write

        appends = f"source {leader} MsgApp"
        if self._keys_are_decoded:
            appends += f' key has "{proposal.key}"'

        def is_new(append: Message) -> bool:
            return append.last_index > end

        advice = "\nif it waits for the previous commit, set traits.concurrent_writes = false" if is_second else ""
        self.within(lambda: proposal.error or self.peek(appends, is_new, after=began_ns), self.patience_s)
        append = self.sent(appends, is_new, after=began_ns)
        if append is None:
            self._require_alive()
            if other := self.sent(f"source {leader} MsgApp", is_new, after=began_ns):
                question = f"does the client open a session first ({locate('docs/your-server.md')})?"
                advice += f"\n{leader} appended entry {other.last_index}, which lacks the write: {question}"
            if proposal.error is None:
                self._give_up(f"an append of {leader} with the write{advice}")
            longest_s = self.traits.election_timeout_s[1]
            still_leads = self.sent(f"source {leader} {LEADS}", after=self.now(), within_s=longest_s)
            self.need(still_leads, f"{leader} did not append a write, and does not lead: {proposal.error}")
            raise NotSetUp(f"{leader} did not append a write: {proposal.error}{advice}")

        proposal.append = append
        proposal.index = self._log.entry_index(proposal.append, proposal.key) or proposal.append.last_index
        return proposal

    @takes_nodes("raft", "node")
    def write(self, node: str, key: str | None = None, value: Any = 1) -> str:
        """Write through a node until an attempt is acknowledged. Return the key, by default a new one."""
        written = key or self.new_key()
        self._repeat(node, lambda client: client.write(written, value), f"a write through {node}")
        return written

    @takes_nodes("raft", "node")
    def read(self, node: str, key: str) -> Any:
        """Read through a node until an attempt succeeds, and return the value."""
        return self._repeat(node, lambda client: client.read(key), f"a read through {node}")

    def _first_try(self, what: str) -> contextlib.AbstractContextManager[None]:
        """Return a block for a request that a judged test may repeat only with an excuse."""
        if not self.cluster.is_judged:
            return contextlib.nullcontext()
        return first_try(self.cluster, f"{what} failed", _REQUEST_S)

    def _repeat(self, node: str, request: Callable[[NodeClient], T], what: str) -> T:
        """Repeat a request until it succeeds. If a follower fails it, its client may then look for the leader."""
        client = self.client(node, _REQUEST_S)
        searching: NodeClient | None = None

        def attempt() -> list[T]:
            nonlocal searching
            try:
                with self._first_try(what):
                    return [request(client)]
            except (Definite, Indefinite):
                self.catch_up()
                if self._find_leader(self.now()) == node:
                    raise
            if node == self._chosen_leader:
                self._deposed_early.add(node)
            if searching is None:
                searching = NodeClient(self.cluster, node, _REQUEST_S, may_search=True)
                self._clients.append(searching)
            return [request(searching)]

        return self.until(attempt, what)[0]

    def _find_leader(self, time_ns: int) -> str | None:
        """Return the leader of the latest term that had one at this time."""
        messages = self.peek(LEADS, lambda message: message.time_ns <= time_ns)
        return max(messages, key=lambda message: message.term).source if messages else None

    @takes_nodes("raft", "follower")
    def follower_serves(self, follower: str, request: Callable[[NodeClient], object]) -> bool:
        """Whether a follower answers such a request, by itself or by forwarding it. All messages must arrive.

        The result is false if the request fails several times at the follower while the leader serves it, or if the
        follower's client turns to another node.
        """
        began_ns = self.now()
        client = NodeClient(self.cluster, follower, _REQUEST_S)
        for _ in range(_FOLLOWER_ATTEMPTS):
            attempt = self.begin(lambda: request(client))
            if attempt.succeeded(self.patience_s):
                return not client.detours
            self.need_connected(follower, attempt.error)
            self._repeat(self.leader, request, f"a request through {self.leader}")

        self.need(not self.sent(f"MsgVote term > {self.term}", after=began_ns), "an election intervened")
        return False

    @takes_nodes("raft", "node")
    def need_connected(self, node: str, error: BaseException | None) -> None:
        """Raise NotSetUp if ``error`` is a connection failure, because the request may not have reached ``node``."""
        self.need(not is_connection_failure(error), f"a request may not have reached {node}: {error}")

    def need_asked(self, client: NodeClient, error: BaseException | None) -> None:
        """End the test unless a client's last request went to its own node. ``error`` is what it raised, or None."""
        if client.served_by != client.node:
            not_applicable(_describe_detour(client.node, client.served_by))
        self.need_connected(client.node, error)

    def kept(self, text: str, *evidence: Message | None) -> None:
        """Report that the property was kept, with the messages that prove that it was exercised.

        The test is not applicable if a request meant for a non-leader was served by a different node.
        """
        for client in self._clients:
            for node, served_by, time_ns in client.detours:
                self.catch_up()
                if self._find_leader(time_ns) != node:
                    self.need(node not in self._deposed_early, f"{node} lost its leadership too early")
                    not_applicable(_describe_detour(node, served_by))
        super().kept(text, *evidence)

    @takes_nodes("raft", "node")
    def has_applied(self, node: str, key: str) -> bool:
        """Whether a node's own store has the key. The test is not applicable without Inspect or LocalRead."""
        inner = self.cluster.inner
        if reason := lacks_stores(inner.adapter):
            not_applicable(reason)
        if self.traits.blocks_store:
            not_applicable("a node's own store cannot be read while it has an uncommitted write")
        if inner.capability(Inspect) is None:
            return self.read_local(node, key) is not None

        def read_store() -> list[dict[str, Any]]:
            with contextlib.suppress(RaftmonError):
                return [dict(final_reads.stored(inner.capability(Inspect), inner.topology.host(node), _REQUEST_S))]
            return []

        (store,) = self.until(read_store, f"the store of {node}")
        return any(key in stored for stored in store)

    @takes_nodes("raft", "node")
    def read_local(self, node: str, key: str) -> Any:
        """Return a key's value in a node's own store (capability LocalRead). The history does not record the read."""
        inner = self.cluster.inner
        read = partial(inner.capability(LocalRead).read_local, inner.topology.host(node), inner.topology, key)
        refusals: list[Exception] = []

        def attempt() -> list[Any]:
            try:
                return [read(_REQUEST_S)]
            except Definite as error:
                if not is_connection_failure(error) and not isinstance(error.__cause__, Indefinite):
                    refusals.append(error)
                    time.sleep(self.quiet_s)
            if len(refusals) == _FOLLOWER_ATTEMPTS:
                not_applicable(f"{node} refuses to read its own store (key local_get): {refusals[-1]}")
            return []

        return self.until(attempt, f"the store of {node} (key local_get)")[0]

    # Nodes.

    @block("raft.paused")
    def paused(self, *nodes: str) -> Iterator[None]:
        """Stop nodes (SIGSTOP) for the length of a block. Blocks may be nested.

        Its end also ends a rule's pause of these nodes, but not that of a fault.
        """
        running = set(resolve_hosts(self.cluster, "raft.paused", nodes)) - self._paused
        refusals = self.refuse_connections(*running) if self.needs_greeting else []
        with self.cluster.pause(running):
            self._paused |= running
            try:
                yield
            finally:
                self._paused -= running
                for refusal in refusals:
                    self.monitor.remove(refusal)
        self.cluster.resume(*filter(self.cluster.inner.holds.is_paused_only_by_rule, running))

    @takes_nodes("raft", "nodes")
    def refuse_connections(self, *nodes: str) -> list[str]:
        """Reject new connections to nodes that will be paused, and return the names of these rules.

        Otherwise a caller may wait for the greeting of a paused node for ever, and hold a lock meanwhile.
        """
        return [self.monitor.add(f"target {node} syn and not ack reject optional") for node in nodes]

    @property
    def cuts_power(self) -> bool:
        """Whether ``crash`` is a power cut: the cluster has ``disks``, and the system promises to survive one."""
        inner = self.cluster.inner
        return inner.spec.disks and POWER_CUT in hooks(inner.adapter).survives

    @takes_nodes("raft", "node")
    def crash(self, node: str) -> str:
        """Kill a node and start it again, and return the name of the fault.

        If the cluster has ``disks``, and the system promises to survive a power cut, the node loses its unsynced data.
        """
        inner = self.cluster.inner
        if reason := why_not_survived(inner.adapter, CRASH):
            not_applicable(reason)

        self._listeners_at_crash[node] = inner.node_processes[node].count_listeners()
        # The host stays, so its peers see their connections close, and dial again at once.
        FaultInjector(inner).inject("kill", node, host=False)
        if self.cuts_power:
            cut_disk(self, node, CutShare(0.0, 0.0))
        elif POWER_CUT in hooks(inner.adapter).survives:
            self.has_only_killed = True
        inner.start(node)
        return "power cut" if self.cuts_power else "crash"

    def describe_power_cuts(self) -> list[str]:
        """Return lines that say what the disks have lost in this test. Equal losses have one line."""
        return list(dict.fromkeys(power_cut.describe() for power_cut in self._power_cuts))

    @takes_nodes("raft", "node")
    def wait_started(self, node: str) -> None:
        """Wait until a restarted node answers its peers (Joinable), reports its role (Leader), or else listens."""
        inner = self.cluster.inner
        host = inner.topology.host(node)
        request_s = self.traits.election_timeout_s[0] / 2
        system = inner.capability(Leader)

        def reports() -> bool:
            with contextlib.suppress(OSError):
                # etcd serves no client before it has a leader.
                is_joinable = isinstance(system, Joinable) and system.joinable(host, request_s)
                return is_joinable or system.leadership(host, request_s) is not None
            return False

        def listens() -> bool:
            return inner.node_processes[node].count_listeners() >= self._listeners_at_crash.get(node, 0)

        self.within(listens if system is None else reports, self.patience_s)


def lacks_stores(adapter: object) -> str | None:
    """Return why the stores of a system's nodes cannot be read, or None."""
    if isinstance(adapter, Inspect | LocalRead):
        return None
    return "the adapter cannot read a node's own store (key local_get, or capability Inspect)"


def _describe_detour(node: str, served_by: str) -> str:
    return f"the client of {node} sent its request to {served_by}, so {node} was not tested (capability OneNode)"


def cut_disk(raft: TestRaft, node: str, surviving: CutShare) -> int:
    """Remove the unsynced data of a killed node, and record the loss. Return the number of lost bytes."""
    inner = raft.cluster.inner
    receipt = inner.disk(node).cut(surviving)
    power_cut = NodeLostPower(node=node, lost=describe_loss(receipt) or NOTHING_LOST)
    inner.log.record(power_cut)
    raft._power_cuts.append(power_cut)
    return sum(file["lost_bytes"] for file in receipt["files"])
