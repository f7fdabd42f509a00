"""Runs a directed test with the real fixture ``raft`` on a list of messages, which simulated nodes fill.

Time is virtual, and a seed decides all that is random. No process, socket or file is involved.
"""

from __future__ import annotations

import contextlib
import functools
import heapq
import inspect
import itertools
import re
import threading
import time
from dataclasses import dataclass, replace
from random import Random
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Learners, LocalRead, Members, MoveLeader
from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.run.cluster.holds import NodeHolds
from raftmon.driver.testing.fixtures.message_log import Message, MessageLog
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, take_notes
from raftmon.driver.testing.scripts.raft import test_timers
from raftmon.driver.testing.steering import fixture, network, pending
from raftmon.monitor.raft.codecs.table import load_named_codec
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.rules.conditions.messages import head_test
from raftmon.monitor.rules.language import parse_match
from raftmon.setup.topology import Link, Topology
from tests.driver.testing.simulated_node import ANY_VALUE, KEPT_ENTRIES, TIMEOUT_S, Node, Packet

_LATENCY_S = 0.002
_MIN_SLEEP_S = 0.1  # a coarser poll than the real one, which saves CPU
_RULE = re.compile(
    r'(?:"(?P<name>[^"]*)": )?'
    r"(?P<condition>.*) (?P<verb>drop|hold|pause|delay|duplicate)\b ?(?P<argument>n?\d*)\D*(?P<count>\d*)"
)
_HOSTS = ("n1", "n2", "n3", "n4", "n5")


@functools.cache
def _parse(condition):
    return parse_match(condition, _HOSTS)


@functools.cache
def _compile(condition, source, target):
    return head_test(_parse(condition).specialise(Link(source, target)))


def matches(condition, message):
    return _compile(condition, message.source, message.target)(message.head)


def record(packet, number, time_s, *, delivered=True):
    """Return the message that a recording has for a packet."""
    position = {name: getattr(packet, name) for name in ("term", "log_term", "index", "commit", "reject")}
    keys = [entry.key.encode() for entry in packet.entries]
    context = b"read" if packet.read else None
    head = MessageHead(packet.kind, "recorded", **position, entries=len(keys), keys=keys, context=context, size=0)
    head.operations = ["conf_change" if entry.members else "put" for entry in packet.entries]
    snapshot_index = max(0, len(packet.snapshot) - 1)
    last_index = packet.index + len(keys) if keys and packet.kind == "MsgApp" else 0
    ends = {"kind": packet.kind, "source": packet.source, "target": packet.target}
    rest = {
        "last_index": last_index,
        "snapshot_index": snapshot_index,
        "delivered": delivered,
        "group": "",
        "head": head,
    }
    return Message(id=number, time_ns=round(time_s * 1e9), **ends, **position, **rest)


class ListedMessages(MessageLog):
    """A ``MessageLog`` without a database."""

    def __init__(self, messages):
        self._messages = messages
        self._hosts = _HOSTS
        self._selections = {}

    def select(self, condition, after_ns=0):
        seen, selection = self._selections.get(condition, (0, []))
        selection += [message for message in self._messages[seen:] if matches(condition, message)]
        self._selections[condition] = (len(self._messages), selection)
        return [message for message in selection if message.time_ns > after_ns]

    def list_all(self):
        return self._messages

    def catch_up(self):
        return True

    def entry_index(self, append, key):
        return append.index + 1 + append.keys.index(key) + append.head.keys.count(b"")

    list_doubts = list_corrections = list_unread_types = has_ranked_terms = has_greetings = staticmethod(list)


@dataclass
class SimulatedRule:
    """``left`` is the number of messages on which it still acts."""

    condition: str
    verb: str
    argument: str
    left: float
    held: list[Packet]


class Request:
    """A client's operation. Only its first end counts."""

    def __init__(self, node, key, value=None, *, is_write=True, expected=ANY_VALUE):
        self.node = node
        self.expected = expected
        self.key = key
        self.value = value
        self.is_write = is_write
        self.outcome = []

    def end(self, result=None):
        self.outcome.append(result)

    def refuse(self):
        self.end(Definite("refused"))


class World:
    """The clock, the network and the monitor. Of all threads, only one runs at a time.

    With ``stalls_per_s``, nodes stand still now and then, as on a busy machine.
    """

    def __init__(self, size, switches, seed, stalls_per_s=0.0):
        self.has = frozenset(switches).__contains__
        self.random = Random(seed)
        self.now_s = 1000.0
        self.messages = []
        self.rules_by_name = {}
        self.backlogs = {}  # of the paused nodes
        self.restarts = {}
        self.killed = set()
        self._events = []
        self._numbers = itertools.count(1)
        self._waiting = []  # for each blocked thread, its condition and its turn
        self._own_turn = threading.Semaphore(0)
        self._stalled_until_s = {}
        self._stalls_per_s = stalls_per_s
        names = _HOSTS[:size]
        self.nodes = {name: Node(name, names, self) for name in names}

    def schedule(self, seconds, node, action):
        heapq.heappush(self._events, (self.now_s + seconds, next(self._numbers), node, action))

    def begin_stalls(self):
        if self._stalls_per_s:
            self._stalled_until_s[self.random.choice(list(self.nodes))] = self.now_s + self.random.uniform(0, 1.5)
            self.schedule(self.random.expovariate(self._stalls_per_s), None, self.begin_stalls)

    def wait(self, is_done, seconds):
        """Let time pass until a condition holds. Only the test's thread does that, and the others wait for it."""
        end_s = self.now_s + seconds
        if threading.current_thread().name == "client":
            turn = threading.Semaphore(0)
            self._waiting.append((lambda: is_done() or self.now_s >= end_s, turn))
            self._own_turn.release()
            turn.acquire()
            return is_done()

        while not is_done() and self._events and self._events[0][0] <= end_s:
            self.now_s, _, node, action = heapq.heappop(self._events)
            if node and node.name in self.backlogs:
                self.backlogs[node.name].append(action)
            elif node and (stall_s := self._stalled_until_s.get(node.name, 0) - self.now_s) > 1e-9:
                self.schedule(stall_s, node, action)
            else:
                action()
                self.wake_clients()
        if not is_done():
            self.now_s = end_s
        return is_done()

    def wake_clients(self):
        for waiter in [waiter for waiter in self._waiting if waiter[0]()]:
            self._waiting.remove(waiter)
            waiter[1].release()
            self._own_turn.acquire()

    def start_thread(self, target, args):
        def run():
            target(*args)
            self._own_turn.release()

        threading.Thread(target=run, name="client", daemon=True).start()
        self._own_turn.acquire()

    def read_clock_ns(self):
        self.now_s += 1e-6  # two readings differ
        return round(self.now_s * 1e9)

    def ask(self, request, timeout_s, handle=Node.serve):
        node = self.nodes[request.node]
        self.schedule(_LATENCY_S, node, lambda: handle(node, request))
        if not self.wait(lambda: bool(request.outcome), timeout_s or 5):
            raise Indefinite("timed out")
        if isinstance(request.outcome[0], Exception):
            raise request.outcome[0]
        return request.outcome[0]

    def send(self, packet):
        message = record(packet, len(self.messages) + 1, self.read_clock_ns() / 1e9)
        delays_s = [_LATENCY_S]
        for rule in self.rules_by_name.values():
            if delays_s and rule.left and matches(rule.condition, message):
                rule.left -= 1
                delays_s = self._apply(rule, packet, delays_s)
        self.messages.append(message if delays_s else replace(message, delivered=False))
        for delay_s in delays_s:
            self.deliver(packet, delay_s)

    def _apply(self, rule, packet, delays_s):
        if rule.verb == "pause":
            self.pause([rule.argument])
            return delays_s
        if rule.verb == "delay":
            return [int(rule.argument) / 1000]
        if rule.verb == "duplicate":
            return delays_s * (1 + int(rule.argument))
        if rule.verb == "hold":
            rule.held.append(packet)
        return []

    def deliver(self, packet, delay_s=_LATENCY_S):
        self.schedule(delay_s, self.nodes[packet.target], lambda: self.nodes[packet.target].receive(packet))

    def pause(self, nodes):
        nodes = [nodes] if isinstance(nodes, str) else nodes
        for node in nodes:
            self.backlogs.setdefault(node, [])
        block = contextlib.ExitStack()
        block.callback(self.resume, *nodes)
        return block

    def resume(self, *nodes):
        for node in nodes:
            # As in a server that counts ticks, the messages that have waited come before the timer.
            for action in sorted(self.backlogs.pop(node, ()), key=lambda action: action.__name__ == "expire"):
                self.schedule(0, self.nodes[node], action)

    def kill(self, node):
        self.pause(node)
        self.killed.add(node)

    def add_member(self, node, *, learner):
        self.nodes[node] = Node(node, list(self.nodes), self)
        self.ask(Request(self.find_leader(), node, not learner), None, Node.change_member)

    def restart(self, node):
        self.backlogs.pop(node, None)
        self.restarts[node] = self.read_clock_ns()
        self.nodes[node].start()

    def find_leader(self):
        leaders = [node for node in self.nodes.values() if node.role == "leader"]
        return max(leaders, key=lambda node: node.term).name if leaders else None

    # The monitor.

    def add(self, line):
        own_name, condition, verb, argument, count = _RULE.fullmatch(line).groups()
        name = own_name or f"r{next(self._numbers)}"
        assert name not in self.rules_by_name
        self.rules_by_name[name] = SimulatedRule(condition, verb, argument, float(count or "inf"), [])
        return name

    def remove(self, name):
        del self.rules_by_name[name]

    def rules(self):
        return [{"name": name} for name in self.rules_by_name]

    def held(self):
        return [{"rule": name} for name, rule in self.rules_by_name.items() if rule.held]

    def release(self, name, _count):
        held = self.rules_by_name[name].held
        for packet in held:
            self.deliver(packet)
        held.clear()

    def stats(self):
        return {"messages": {"undeliverable": 0}}


class _Adapter(LocalRead, Members, Learners, MoveLeader):
    def __init__(self, world):
        self._world = world
        like_etcd = world.has("like_etcd")
        extensions = ("check_quorum", "leader_stickiness", "later_term_resets_timer", "always_pre_votes")
        self.raft_traits = RaftTraits(
            election_timeout_s=TIMEOUT_S,
            append_entries=2 if world.has("short_appends") else None,
            concurrent_writes=not world.has("one_write_at_a_time"),
            snapshot_writes=2 * KEPT_ENTRIES,
            defers_compaction=world.has("defers_compaction"),
            **dict.fromkeys(("answers_old_leader", "changes_voters", "promotes_caught_up", "timeout_now"), True),
            **dict.fromkeys((*extensions, "serves_at_followers", "relays_reads"), like_etcd),
        )

    def read_local(self, node, _topology, key, _timeout_s):
        return self._world.nodes[node.name].store.get(key)

    def remove_member(self, through, node, timeout_s):
        self._world.ask(Request(through.name, node.name), timeout_s, Node.change_member)

    def promote(self, through, node, timeout_s):
        self._world.ask(Request(through.name, node.name, True), timeout_s, Node.change_member)

    def move_leader(self, through, node, timeout_s):
        self._world.ask(Request(through.name, node.name), timeout_s, Node.transfer)


def _make_cluster(world):
    """Return what the fixture ``raft`` uses of the fixture ``cluster``."""
    adapter = _Adapter(world)
    nodes = list(world.nodes)

    def connect(node, timeout_s=None):
        return SimpleNamespace(
            inner=None,
            read=lambda key: world.ask(Request(node, key, is_write=False), timeout_s),
            write=lambda key, value: world.ask(Request(node, key, value), timeout_s),
            cas=lambda key, expected, new: world.ask(Request(node, key, new, expected=expected), timeout_s),
            close=list,
        )

    inner = SimpleNamespace(
        adapter=adapter,
        codecs=(),
        topology=Topology.star(len(nodes)).with_spares(1),
        spec=SimpleNamespace(disks=False, system="etcd"),
        lives=SimpleNamespace(list_lasting_deaths=list),
        node_processes=dict.fromkeys(nodes, SimpleNamespace(count_listeners=int)),
        holds=NodeHolds(),
        data_warning="",
        capability=lambda kind: adapter if kind in _Adapter.__mro__ else None,
        leader=world.find_leader,
        alive=lambda: [node for node in world.nodes if node not in world.killed],
        restarted=lambda: world.restarts,
        start=world.restart,
    )
    return SimpleNamespace(
        inner=inner,
        nodes=nodes,
        members=SimpleNamespace(add=world.add_member),
        folder="",
        is_judged=False,
        others=lambda node: [other for other in nodes if other != node],
        recorded=connect,
        connect=connect,
        kill=world.kill,
        pause=world.pause,
        resume=world.resume,
    )


class _Ended:
    """The event of a ``Pending``."""

    def __init__(self, world):
        self._world = world
        self._is_set = False

    def set(self):
        self._is_set = True

    def wait(self, seconds):
        return self._world.wait(lambda: self._is_set, seconds)


@contextlib.contextmanager
def steer(world):
    """Yield the fixture ``raft`` on the messages of a world, whose clock replaces the real one."""
    usual = load_named_codec()
    variant = replace(usual.variant, reads_asked=world.has("like_etcd"))
    codec = replace(usual, variant=variant, refuses={}, in_order=world.has("in_order"), instead_of=None)

    def make_thread(target, args, daemon):
        return SimpleNamespace(start=lambda: world.start_thread(target, args))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "sleep", lambda seconds: world.wait(bool, max(seconds, _MIN_SLEEP_S)))
        patch.setattr(time, "monotonic", lambda: world.now_s)
        patch.setattr(time, "monotonic_ns", world.read_clock_ns)
        patch.setattr(pending, "threading", SimpleNamespace(Event=lambda: _Ended(world), Thread=make_thread))
        patch.setattr(test_timers, "was_starved", lambda _: False)
        patch.setattr(network, "spoken_codec", lambda *_: codec)
        patch.setattr(network, "MessageLog", lambda *_: ListedMessages(world.messages))
        patch.setattr(fixture, "FaultInjector", lambda _: SimpleNamespace(inject=lambda *_, **__: None))
        try:
            yield fixture.TestRaft(_make_cluster(world), world)
        finally:
            world.now_s += 1e6  # all requests time out, and their threads end
            world.wake_clients()
            take_notes()


def run_directed(test, switches=(), *, seed=0, stalls_per_s=0.0, **parameters):
    """Return the word and the text of a directed test's row, on nodes with these switches."""
    marks = [inspect.getmodule(test).pytestmark, *getattr(test, "pytestmark", ())]
    options = {name: value for mark in marks for name, value in mark.kwargs.items()}
    if "configure" in options:
        switches = (*switches, "compacts")
    adapter = _Adapter(World(0, switches, seed))
    if reason := options.get("unless", lambda _: None)(adapter):
        return "not applicable", reason

    size = options["nodes"](adapter) if callable(options["nodes"]) else options["nodes"]
    world = World(size, switches, seed, stalls_per_s)
    with steer(world) as raft:
        try:
            world.wait(bool, 2 * TIMEOUT_S[1])  # for an election and some heartbeats
            raft.settle()
            world.begin_stalls()
            test(raft, **parameters)
        except RuleBroken as error:
            return "broken", str(error)
        except NotSetUp as error:
            return "not set up", str(error)
        except pytest.skip.Exception as error:
            return "not applicable", str(error)
        notes = take_notes()
        return "kept" if notes else "silent", "\n".join(notes)
