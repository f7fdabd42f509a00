"""The common parts of faults: their interface, properties and options, the selection of nodes, and receipts.

Each fault checks whether it is possible on a cluster, starts, and heals itself. Selectors of the nodes that it affects
are ``leader one follower minority majority all all-but-one nK``.
"""

from __future__ import annotations

import inspect
import math
import re
import threading
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Literal, NamedTuple, Protocol, cast

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Downgrade, Leader, Learners, Members, WriteAheadLog, capability
from raftmon.adapters.hooks import hooks
from raftmon.driver.run.cluster.acts import collect_acts, note_act
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.group_choice import GROUP_CHOICE, GroupChoice, choose_group
from raftmon.monitor.packets.tls_share import ENCRYPTED
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import Link, Topology
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import until


class Receipt(NamedTuple):
    """Whether a fault had its effect, according to packets, processes or nodes: a verdict and its reason.

    *Confirmed*: the effect was observed. *Mismatch*: the effect was not the intended effect. *Inconclusive*: nothing
    was affected, or the effect could not be checked.
    """

    verdict: Literal["confirmed", "mismatch", "inconclusive"]
    sentence: str

    @property
    def met_nothing(self) -> bool:
        """Whether the fault was in force and nothing shows that it affected anything, so that it was not tested."""
        return self.verdict == "inconclusive"


class ActedReceipt(Receipt):
    """An inconclusive receipt of a fault that has acted all the same, such as a cut of an idle link."""

    @property
    def met_nothing(self) -> bool:
        return False


def receipt_of(fault: Any, target: Target) -> Receipt:
    """Return the fault's receipt. Call it just before the fault is healed. It raises only a user's SystemExit."""
    get_receipt = getattr(fault, "receipt", None)
    if get_receipt is None:
        return ActedReceipt("inconclusive", "this fault provides no evidence of its effect")
    try:
        receipt: Receipt = get_receipt(target)
    except Exception as error:  # a failed receipt must not end the run
        return Receipt("inconclusive", f"its effect could not be checked: {with_place(error)}")
    return receipt


def is_built_in(fault: Fault) -> bool:
    """Whether the fault is one of raftmon's own."""
    return type(fault).__module__.startswith(f"{__package__}.")


def has_instant_receipt(fault: Fault) -> bool:
    """Whether the receipt needs no response of a node, which would delay a test. A user's fault is taken to be so."""
    return bool(getattr(fault, "instant_receipt", not is_built_in(fault)))


def of_rules(target: Target, name: str, what: str = "stopped", noun: str = "packets") -> Receipt:
    """Return the receipt of rules on links, from the monitor's counters of matched packets and of those acted on."""
    matched, acted = target.rule_counts(name)
    if not matched:
        return Receipt("inconclusive", "nothing was sent on those links while it was active")
    if not acted:
        return Receipt("mismatch", f"{matched:,} {noun} matched, and none was {what}")
    return Receipt("confirmed", f"{acted:,} of {matched:,} {noun} {what}")


class Unavailable(Exception):
    """The fault is impossible at the moment. The message is the reason, which is logged, and the run continues."""


@dataclass(frozen=True, slots=True)
class Effect:
    """The effect of a fault: a description, and the affected nodes and links.

    ``lost_data`` has pairs of a node and a description of what its disk lost. ``began_ns`` is when the fault first
    acted (CLOCK_MONOTONIC). By default, that is its first signal or rule on the cluster, or else the return of its
    ``start``. Set ``changes_members`` if the fault adds or removes members, so that a majority of the first members is
    not required.

    - ``mechanisms``, ``at_sender``: raftmon fills them in for its own faults
    """

    sentence: str
    nodes: tuple[str, ...] = ()
    links: frozenset[Link] = frozenset()
    lost_data: tuple[tuple[str, str], ...] = ()
    began_ns: int | None = None
    changes_members: bool = False
    mechanisms: tuple[Mechanism, ...] = ()
    at_sender: bool = False


_RAFT_GROUP = "_raft_group"
"""The attribute of a fault that has the option ``group``. Every fault that needs the leader takes that option."""

planned_length_s: ContextVar[float] = ContextVar("planned_length_s", default=math.inf)
"""How long the fault on this thread is to last, if the user has named it in a schedule."""

Target = Cluster
"""A running cluster, as faults see it. Each fault runs on its own thread."""


class Fault(Protocol):
    """A fault. It is started once and stopped once."""

    name: str

    def available(self, target: Target) -> str | None:
        """Return None if the fault is possible on this cluster, and the reason otherwise."""

    def start(self, target: Target, random: Random) -> Effect:
        """Start the fault. Raises Unavailable if that is impossible at the moment."""

    def stop(self, target: Target) -> None:
        """Heal everything that ``start`` did. This must be safe even if ``start`` failed midway."""


def why_unavailable(fault: Fault, target: Target) -> str | None:
    """Return the reason why a fault is unavailable, or None.

    The method ``available`` of a user's fault may also return True, or False without a reason.
    """
    answer: object = fault.available(target)
    if answer is False:
        return "its method available returned False"
    if answer is True or not answer:
        return None
    return str(answer)


def started(fault: Fault, target: Target, random: Random) -> Effect:
    """Start a fault, and return its effect.

    The method ``start`` of a user's fault may also return text, or None. Raises TypeError for anything else.
    """
    with collect_acts() as acts_ns, choose_group(getattr(fault, _RAFT_GROUP, None)) as choice:
        effect: object = fault.start(target, random)
    first_act_ns = min(acts_ns, default=None)
    if effect is None or isinstance(effect, str):
        return Effect(effect or f"{fault.name} began", began_ns=first_act_ns)
    if not isinstance(effect, Effect):
        raise TypeError(f"start returned {type(effect).__name__}: return Effect(sentence, nodes), from raftmon.faults")
    if choice.found:
        effect = replace(effect, sentence=f"{effect.sentence} ({choice.found})")
    return replace(effect, began_ns=effect.began_ns or first_act_ns, mechanisms=getattr(fault, "mechanisms", ()))


class Background:
    """Runs a function in a thread. It must return soon after ``over`` is set. ``end`` raises its exception."""

    def __init__(self, name: str) -> None:
        self.over = threading.Event()
        self._name = name
        self._thread: threading.Thread | None = None
        self._failure: BaseException | None = None

    def begin(self, work: Callable[[], None]) -> None:
        """Start the thread."""

        def run() -> None:
            try:
                work()
            except (Exception, SystemExit) as error:  # raised by ``end``, on a thread that can report it
                self._failure = error

        note_act()
        self._thread = threading.Thread(target=run, name=self._name, daemon=True)
        self._thread.start()

    def repeat(self, every_s: float, work: Callable[[], object]) -> None:
        """Start the thread, and call ``work`` after each ``every_s`` seconds until ``over`` is set."""

        def loop() -> None:
            while not self.over.wait(every_s):
                work()

        self.begin(loop)

    def wait(self, within_s: float | None = None) -> None:
        """Wait until the work has ended, for at most ``within_s`` seconds."""
        if self._thread is not None:
            self._thread.join(within_s)

    def end(self, within_s: float | None = 20.0) -> None:
        """Set ``over``, and wait until the work has ended. Raises the exception of the work, if there was one."""
        self.over.set()
        self.wait(within_s)
        if self._failure is not None:
            raise self._failure


ELECTION_S = 5.0
"""How long a fault on the leader waits for a leader."""

ROLES = ("leader", "follower")
"""Selectors that need to know the leader."""

SELECTORS = ("leader", "one", "follower", "minority", "majority", "all", "all-but-one")


HOW_TO_FIND_LEADER = (
    "choose a fault such as kill-one or kill-n1, or give a --codec that reads the messages "
    f"({locate('docs/reference/raft.md')}). An adapter in Python may have a method leadership instead"
)


def need_leader(target: Target, wait_s: float | None = None) -> str:
    """Return the leader. During an election, wait for it, by default for ELECTION_S. Raises Unavailable after that."""
    wait_s = ELECTION_S if wait_s is None else wait_s
    if (leader := until(target.leader, wait_s, 0.02)) is not None:
        return leader

    nodes_report_leader = target.capability(Leader) is not None
    advice = "" if nodes_report_leader else f", as only its messages could tell: {HOW_TO_FIND_LEADER}"
    raise Unavailable(f"no leader was found for {wait_s:g} s{advice}")


def choose_follower(followers: Sequence[str], target: Target, random: Random) -> str:
    """Return a random follower. One that has no process is chosen only if none has, because no fault can act on it."""
    drawn = random.choice(followers)
    alive = target.alive()
    running = [node for node in followers if node in alive]
    return random.choice(running) if running and drawn not in running else drawn


def select(selector: str, target: Target, random: Random) -> tuple[str, ...]:
    """Return the nodes that a selector refers to now, in the topology's order. Raises Unavailable if there is none."""
    nodes: Sequence[str] = target.topology.node_names()
    if selector in nodes:
        return (selector,)
    if selector == "all":
        return tuple(nodes)
    if selector == "leader":
        return (need_leader(target),)

    if selector == "follower":
        leader = need_leader(target)
        others = [node for node in nodes if node != leader]
        if not others:
            raise Unavailable("a cluster of one node has no follower")
        return (choose_follower(others, target, random),)

    if selector == "all-but-one":
        if len(nodes) < 2:
            raise Unavailable("a cluster of one node has no others")
        spared = random.choice(list(nodes))
        return tuple(node for node in nodes if node != spared)
    if selector == "one":
        return (random.choice(list(nodes)),)

    count = len(nodes) // 2 + 1 if selector == "majority" else (len(nodes) - 1) // 2
    if count == 0:
        raise Unavailable(f"a cluster of {len(nodes)} has no minority that it can lose")
    chosen = set(random.sample(list(nodes), count))
    return tuple(node for node in nodes if node in chosen)


_LACKING: dict[type, str] = {
    Downgrade: "this system has no operation downgrade (capability Downgrade)",
    Learners: "this system has no members that join as learners",
    Members: "this system has no members that can be changed while it runs",
    WriteAheadLog: "this system does not say where its log is stored",
}


class OnNodes:
    """Base class of faults on the nodes that a selector chooses. ``needs`` are capabilities of the system.

    The thread ``_background`` ends with the fault.
    """

    needs: tuple[type, ...] = ()

    def __init__(self, name: str, node: str) -> None:
        self.name = name
        self._selector = node
        self._background = Background(name)

    def available(self, target: Target) -> str | None:
        """See ``Fault``. The cluster must have nodes, and the system what the fault needs."""
        for kind in self.needs:
            if target.capability(kind) is None:
                return _LACKING.get(kind, f"this system has no operation {self.name} (capability {kind.__name__})")
        return None if target.topology.nodes else "this system has no nodes of its own"

    def stop(self, target: Target) -> None:
        """End the thread, if there is one. Raises its exception, if there was one."""
        self._background.end()

    def _select_alive(self, target: Target, random: Random) -> tuple[str, ...]:
        """Return the selected nodes that are alive. Raises Unavailable if there are none."""
        nodes = tuple(node for node in select(self._selector, target, random) if node in target.alive())
        if not nodes:
            raise Unavailable(f"no node that {self._selector} means is alive")
        return nodes

    def _describe_effect(self, nodes: Sequence[str], verb: str, words: str = "") -> Effect:
        """Return the effect ``VERB NODES (SELECTOR)WORDS``, without a selector that only names the node."""
        is_named_later = self._selector == "leader" and GROUP_CHOICE.get(GroupChoice()).found  # by ``started``
        selector = "" if self._selector in nodes or is_named_later else f" ({self._selector})"
        return Effect(f"{verb}{', '.join(sort_numerically(nodes))}{selector}{words}", tuple(nodes))


_ONE_NODE = ("one", "leader", "follower")


@dataclass(frozen=True, slots=True)
class PlannedCluster:
    """A planned cluster, with the properties that faults check.

    ``codec`` decodes the messages between its nodes. It is None if they cannot be decoded. ``hides_leader`` is whether
    the running cluster has shown that its messages name no leader.
    """

    topology: Topology
    adapter: Adapter
    codec: Codec | None
    application_hosts: tuple[str, ...] = ()
    hides_leader: bool = False

    def capability(self, kind: type) -> Any:
        """Return the adapter's capability of this kind, or None."""
        return capability(self.adapter, kind)

    @property
    def leaderless(self) -> bool:
        """Whether the leader cannot be determined: neither the nodes nor their messages name it."""
        return (self.codec is None or self.hides_leader) and self.capability(Leader) is None

    @property
    def followed(self) -> bool:
        """Whether messages are decoded as they pass, so that triggers can wait for them, and rules can act on them."""
        return self.codec is not None and self.codec.takes_rules


@dataclass(frozen=True, slots=True)
class FaultOption:
    """One option of a fault, ``NAME(option=value)``.

    ``selects`` is ``node`` if the value must select a single node, ``nodes`` for any selector, ``server`` for a
    server's specification, and otherwise empty. ``parse(fault, option, text)`` returns the value, and raises InputError
    if the text is invalid. By default, the value is the text.
    """

    default: str
    help: str
    selects: str = ""
    parse: Callable[[str, str, str], Any] = lambda _fault, _option, text: text

    def value(self, fault: str, option: str, text: str, nodes: tuple[str, ...]) -> Any:
        """Return the value. Raises InputError if the text is invalid."""
        self.check(fault, option, text, nodes)
        return self.parse(fault, option, text)

    def check(self, fault: str, option: str, value: str, nodes: tuple[str, ...]) -> None:
        """Raise InputError if the value is missing, or selects no node or too many."""
        if self.selects == "server":
            if not value:
                raise InputError(f"--fault {fault}: say to which server: {fault}({option}=etcd@3.5.30)")
            return

        is_one_node = value in nodes or value in _ONE_NODE
        if not self.selects or is_one_node:
            return
        if self.selects == "node" and value in SELECTORS:
            raise InputError(
                f"--fault {fault}: {option}={value} is more than one node: use one, leader, follower or a name"
            )
        if value not in SELECTORS:
            selectors = _ONE_NODE if self.selects == "node" else SELECTORS
            known = ", ".join((*selectors, *nodes))
            raise InputError(f"--fault {fault}: {option}={value} selects no node (available: {known})")


@dataclass(frozen=True, slots=True)
class FaultKind:
    """The properties of one kind of fault, and how to create it.

    - ``make``: called with the fault's name and each option by name; returns a new Fault, or raises InputError
    - ``random``: whether ``--fault random`` may choose it. Set this only if a quorum can recover from the fault without
      help
    - ``window``: its default times, as fractions of the run; None for the middle third
    - ``least_nodes``: the smallest number of nodes with which it makes sense; ``spares``: further hosts that it needs
    - ``client_traffic``: whether the traffic of clients must pass through the monitor
    - ``disks``: whether it needs raftmon's own filesystem
    - ``messages``: the action on single messages that it needs (``hold``, ``drop``); empty if it needs none
    - ``leader``: whether it needs to know the leader, whatever its options are
    - ``hard``: what it requires of a system: ``crash`` or ``power-cut`` (``AdapterHooks.survives``), ``damage`` (nodes
      may stop permanently), ``unclear`` (it is unknown whether the system has to survive it); empty if every cluster
      with a connected majority has to serve again
    """

    make: Callable[..., Fault]
    summary: str
    options: Mapping[str, FaultOption] = field(default_factory=dict)
    random: bool = False
    window: tuple[float, float] | None = None
    least_nodes: int = 1
    spares: int = 0
    client_traffic: bool = False
    disks: bool = False
    messages: str = ""
    leader: bool = False
    hard: str = ""

    def asks_for_leader(self, options: Mapping[str, str]) -> bool:
        """Whether the fault needs to know the leader, in general or because of an option's value."""
        values = [str(options.get(name, option.default)) for name, option in self.options.items()]
        words = {word for value in values for word in re.split(r"\W+", value)}
        return self.leader or not words.isdisjoint(ROLES)

    def why_not(self, name: str, nodes: int) -> str | None:
        """Return the reason why the fault is impossible with this number of nodes, or None."""
        least = self.least_nodes
        return None if nodes >= least else f"{name} needs at least {least} nodes; this cluster has {nodes}"

    def unavailable(self, name: str, fault: Fault, target: Target) -> str | None:
        """Return the reason why a fault of this kind is impossible on a cluster, or None."""
        return self.why_not(name, len(target.topology.nodes)) or why_unavailable(fault, target)

    def check(self, name: str, options: Mapping[str, str], cluster: PlannedCluster, when: str | None) -> str | None:
        """Return the reason why the fault is impossible on this cluster.

        None means that it is possible, or that this is only known during the run. ``when`` is the fault's trigger.
        Raises InputError as ``made`` does.
        """
        nodes = cluster.topology.node_names()
        fault = self.made(name, options, nodes)
        try:
            # A planned cluster has the part of a running one's interface that most faults check.
            reason = self.unavailable(name, fault, cast(Target, cluster))
        except AttributeError:  # the fault needs something that only a running cluster has
            reason = None
        if reason is not None:
            return reason

        if cluster.leaderless and self.asks_for_leader(options):
            return f"the leader cannot be determined: {HOW_TO_FIND_LEADER}"
        return self._check_messages(cluster, when)

    def _check_messages(self, cluster: PlannedCluster, trigger: str | None) -> str | None:
        """Return why the fault cannot act on the cluster's messages, or wait for one as its trigger, or None."""
        action = self.messages  # such as "hold"; empty if the fault does not act on messages
        if cluster.codec is not None and cluster.followed:  # messages are decoded as they pass
            refusal = cluster.codec.refuses.get(action)
            return None if refusal is None else f"{action} is impossible with {cluster.codec.name}: {refusal}"
        if not trigger and not action:
            return None

        need = "it acts on single messages" if action else "@when waits for a message as it passes"
        if hooks(cluster.adapter).peers_use_tls:
            return f"{need}, and {ENCRYPTED}: run it without TLS"

        advice = f"use a system whose messages raftmon edits ({locate('docs/reference/raft.md')}), without --no-record"
        if not action:
            advice += ", or give the fault a time such as @5s..8s"
        return f"{need}: {advice}"

    def made(self, name: str, options: Mapping[str, str], nodes: tuple[str, ...]) -> Fault:
        """Return a new fault. Raises InputError if an option is unknown or its value is invalid."""
        if "group" in options and "group" not in self.options and self.asks_for_leader(options):
            fault = self.made(name, {option: value for option, value in options.items() if option != "group"}, nodes)
            setattr(fault, _RAFT_GROUP, options["group"])
            return fault
        for option in options:
            if option not in self.options:
                known = ", ".join(self.options) or "none"
                raise InputError(f"--fault {name} has no option {option!r}; it has {known}")

        values = {
            option: declaration.value(name, option, options.get(option, declaration.default), nodes)
            for option, declaration in self.options.items()
        }
        try:
            return self.make(name, **values)
        except TypeError:
            self._check_constructor(name, values)
            raise

    def _check_constructor(self, name: str, values: Mapping[str, object]) -> None:
        """Raise InputError unless ``make`` accepts the name and the options. A user's fault may not."""
        try:
            inspect.signature(self.make).bind(name, **values)
        except ValueError:  # it is compiled, and has no signature
            return
        except TypeError as error:
            parameters = ", ".join(["self", "name", *(f"{option}={value!r}" for option, value in values.items())])
            raise InputError(
                f"--fault {name}: its constructor must take the fault's name, followed by its options: write "
                f"`def __init__({parameters})` ({locate('docs/faults.md')})"
            ) from error
