"""Faults on links: partitions, bad networks, and rules on one kind of Raft message.

They only add rules to directed links, and remove them.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from random import Random

from raftmon.driver.quantities import counted
from raftmon.driver.run.cluster.acts import collect_acts, note_act
from raftmon.driver.run.faults import grudges
from raftmon.driver.run.faults.base import (
    ROLES,
    ActedReceipt,
    Background,
    Effect,
    Receipt,
    Target,
    Unavailable,
    choose_follower,
    need_leader,
    of_rules,
    select,
)
from raftmon.driver.storage.fault_record import InForce
from raftmon.monitor.message_rules.reach import Reach, describe_unread_packets
from raftmon.monitor.raft.message import KINDS, PAPER_NAMES, kinds_named
from raftmon.monitor.rules.actions.kinds import Loss
from raftmon.monitor.rules.language import ruleset_from_items
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import unknown
from raftmon.setup.topology import Link
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.numeric_order import sort_numerically

AT_SENDER = "drop-at-sender"
CUT_MECHANISMS = {"drop": (Mechanism.LOSS,), "reject": (Mechanism.REJECT,), AT_SENDER: (Mechanism.LOSS,)}
"""The ways to cut a link."""
_IMPLAUSIBLE = 1e-6
"""If a random fault spares all packets, and that is less likely than this, the fault did not work."""
_JAM_S = 600
_PACKET_OUTCOMES = {
    "delay": "delayed",
    "loss": "lost",
    "duplicate": "duplicated",
    "reorder": "reordered",
    "rate": "held to the rate",
}
"""For each rule action, what happened to the packets on which it acted."""
_MESSAGE_OUTCOMES = {"hold": "held until the heal", "drop": "lost"}
"""For each rule action, what happens to single messages."""

Grudge = Callable[[Target, Random], frozenset[Link]]


def _shuffle_nodes(target: Target, random: Random) -> list[str]:
    nodes = list(target.topology.node_names())
    random.shuffle(nodes)
    return nodes


def _leader_first(target: Target, random: Random) -> list[str]:
    leader = need_leader(target)
    return [leader, *(node for node in _shuffle_nodes(target, random) if node != leader)]


def _leader_and_others(target: Target) -> tuple[list[str], list[str]]:
    leader = need_leader(target)
    return [leader], [node for node in target.topology.node_names() if node != leader]


def _isolate_selected(selector: str, target: Target, random: Random) -> frozenset[Link]:
    (node,) = select(selector, target, random)
    return grudges.isolate(node, target.topology.node_names())


def _leader_to_follower(target: Target, random: Random) -> frozenset[Link]:
    return grudges.between([need_leader(target)], select("follower", target, random))


PARTITIONS: Mapping[str, Grudge] = {
    "full-partition": partial(_isolate_selected, "leader"),
    "full-partition-one": partial(_isolate_selected, "one"),
    "partial-partition": _leader_to_follower,
    "halves": lambda target, random: grudges.halves(_shuffle_nodes(target, random)),
    "majority-ring": lambda target, random: grudges.majority_ring(_shuffle_nodes(target, random)),
    "bridge": lambda target, random: grudges.bridge(_shuffle_nodes(target, random)),
    "one-way": lambda target, _random: grudges.one_way(*_leader_and_others(target)),
    "mute": lambda target, _random: grudges.one_way(*_leader_and_others(target)),
    "deaf": lambda target, _random: grudges.one_way(*reversed(_leader_and_others(target))),
    "star": lambda target, random: grudges.star(_leader_first(target, random)),
    "chain": lambda target, random: grudges.chain(_leader_first(target, random)),
    "client-from-node": lambda target, random: grudges.between(
        select("one", target, random), [client.name for client in target.topology.clients]
    ),
}
"""For each partition, the function that returns the links to cut."""
_INTERMITTENT: Mapping[str, Grudge] = {
    "intermittent-partial": _leader_to_follower,
    "intermittent-full": partial(_isolate_selected, "follower"),
}


class _RulesOnLinks:
    """Base class of faults that add rules to links. ``_rules_name`` is the name of the rules in force, or None."""

    instant_receipt = True

    def __init__(self, name: str) -> None:
        self.name = name
        self._rules_name: str | None = None
        self._unaffected_links: set[Link] = set()

    def available(self, _target: Target) -> str | None:
        return None

    def _name_rules(self, random: Random) -> str:
        return f"fault-{self.name}-{random.getrandbits(32):08x}"

    def _add_rules(self, target: Target, random: Random, links: frozenset[Link], action: str) -> None:
        self._rules_name = self._name_rules(random)
        self._unaffected_links = set(links)
        self._install_rules(target, self._rules_name, links, action)

    def _install_rules(self, target: Target, name: str, links: frozenset[Link], action: str) -> None:
        if action == AT_SENDER:
            target.cut_at_senders(name, links)
        else:
            target.add_rules(name, [self._rule_text(text, action) for text in grudges.conditions(links)])

    def _rule_text(self, links: str, action: str) -> str:
        return f"{links} {action}"

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the number of packets that the rules stopped. A cut acts on an idle link too."""
        receipt = self._count_packets(target, "stopped")
        return ActedReceipt(*receipt) if receipt.met_nothing else receipt

    def _count_packets(self, target: Target, outcome: str) -> Receipt:
        name = self._rules_name or ""
        receipt = of_rules(target, name, outcome)
        self._note_affected_links(target, name)
        return self._name_unaffected_links(receipt)

    def _name_unaffected_links(self, receipt: Receipt) -> Receipt:
        """Add the links of the fault for which a confirmed receipt has no evidence."""
        if receipt.verdict != "confirmed" or not self._unaffected_links:
            return receipt
        links = grudges.in_words(frozenset(self._unaffected_links))
        return Receipt(receipt.verdict, f"{receipt.sentence}, none of them on {links}")

    def _note_affected_links(self, target: Target, name: str) -> None:
        """One direction counts for both, because a packet that is stopped gets no reply."""
        hit_links = target.find_hit_links(name) if target.monitor is not None else None
        if hit_links is None:  # no link is known to be unaffected
            self._unaffected_links.clear()
            return
        for link in hit_links:
            self._unaffected_links -= {link, link.reverse}

    def find_early_end_ns(self, target: Target) -> int | None:
        """Return when the user removed the rules, or None."""
        return target.find_removal_ns(self._rules_name or "")

    def stop(self, target: Target) -> None:
        """Remove the rules."""
        if self._rules_name:
            target.remove_rules(self._rules_name)
            self._rules_name = None


class Partition(_RulesOnLinks):
    """Cuts the links that ``grudge`` returns, by default those of ``PARTITIONS``.

    ``how`` is ``drop`` (silence), ``reject`` (resets and unreachables), or ``drop-at-sender`` (its own firewall).
    """

    def __init__(self, name: str, how: str = "drop", grudge: Grudge | None = None) -> None:
        super().__init__(name)
        if how not in CUT_MECHANISMS:
            raise InputError(f"--fault {name}: how={how} is not known: use drop or reject, or {AT_SENDER}")
        self._how = how
        self.mechanisms: tuple[Mechanism, ...] = CUT_MECHANISMS[how]
        self._grudge = grudge or {**PARTITIONS, **_INTERMITTENT}[name]

    def start(self, target: Target, random: Random) -> Effect:
        """Cut the links. They are cut when this returns."""
        links = self._grudge(target, random)
        if not links:
            raise Unavailable(f"{self.name} cuts nothing in a cluster of {len(target.topology.nodes)}")
        self._add_rules(target, random, links, self._how)
        return self._describe_cut(links)

    def _describe_cut(self, links: frozenset[Link], verb: str = "cut", suffix: str = "") -> Effect:
        nodes = tuple(sort_numerically({end for link in links for end in (link.source, link.target)}))
        at_sender = self._how == AT_SENDER
        place = " at the sender" if at_sender else ""
        return Effect(f"{verb} {grudges.in_words(links)}{place}{suffix}", nodes, links, at_sender=at_sender)


class Halves(Partition):
    """Splits the nodes into two halves. ``leader`` is the leader's side: ``any``, ``minority`` or ``majority``."""

    def __init__(self, name: str, how: str = "drop", leader: str = "any") -> None:
        if leader not in ("any", "minority", "majority"):
            raise InputError(f"--fault {name}: leader={leader} is not known: use any, minority or majority")
        super().__init__(name, how, grudge=None if leader == "any" else self._split_around_leader)
        self._side = leader

    def available(self, target: Target) -> str | None:
        """See ``Fault``. Equal halves have no majority."""
        count = len(target.topology.nodes)
        return f"neither half of {count} nodes is a majority" if self._side == "majority" and count % 2 == 0 else None

    def _split_around_leader(self, target: Target, random: Random) -> frozenset[Link]:
        nodes = _leader_first(target, random)
        return grudges.halves(nodes if self._side == "minority" else nodes[::-1])


class Intermittent(Partition):
    """Cuts and restores links in turn until the fault ends. Each cut and each pause lasts ``mtbf_s`` seconds.

    These are reckon's ``intermittent-partial`` (the leader and one follower) and ``intermittent-full`` (one follower
    and all others) of HAOC 2021. The nodes are chosen once, at the start, and stay the same if the leader changes.
    """

    def __init__(self, name: str, mtbf_s: float, how: str = "drop") -> None:
        if not mtbf_s > 0:
            raise InputError(f"--fault {name}: mtbf is {mtbf_s:g} s: give more than 0")
        super().__init__(name, how)
        self.periods: list[InForce] = []
        self._name_of_cuts = ""
        self._mtbf_s = mtbf_s
        self._background = Background(name)
        self._stopped_packets = 0
        self._toggling = threading.Lock()  # a receipt during a toggle would miss the packets of that cut

    @property
    def cuts(self) -> int:
        """The number of cuts so far."""
        return len(self.periods)

    def start(self, target: Target, random: Random) -> Effect:
        """Cut the links for the first time, and start the thread that restores and cuts them in turn."""
        with self._recording_cut():
            effect = super().start(target, random)
        self._name_of_cuts = self._rules_name or ""
        self._background.repeat(self._mtbf_s, partial(self._toggle, target, self._name_of_cuts, effect.links))
        return self._describe_cut(effect.links, "cut and joined", f" every {self._mtbf_s:g} s")

    @contextlib.contextmanager
    def _recording_cut(self) -> Iterator[None]:
        with collect_acts() as acts_ns:
            yield
        self.periods.append(InForce(note_act(min(acts_ns, default=None)), None))

    def _join(self, target: Target) -> None:
        is_cut = self._rules_name is not None and bool(self.periods)
        super().stop(target)
        if is_cut:
            self.periods[-1] = InForce(self.periods[-1].start_ns, time.monotonic_ns())

    def _toggle(self, target: Target, name: str, links: frozenset[Link]) -> None:
        """Restore the links if they are cut, and cut them otherwise. ``name`` is the name of the rules."""
        with self._toggling:
            if self._rules_name is None:
                with self._recording_cut():
                    self._install_rules(target, name, links, self._how)
                self._rules_name = name
                return

            # The senders keep their counters until the receipt, and reading them would prolong the cut.
            if self._how != AT_SENDER:
                self._read_counters(target, name)
            self._join(target)

    def _read_counters(self, target: Target, name: str) -> None:
        _matched, self._stopped_packets = target.rule_counts(name)  # of all cuts, because their rules share a name
        self._note_affected_links(target, name)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the total number of packets that the cuts stopped."""
        with self._toggling:
            if self._rules_name is not None or self._how == AT_SENDER:
                self._read_counters(target, self._name_of_cuts)

            cuts = counted(self.cuts, "cut")
            if not self._stopped_packets:
                kind = ActedReceipt if self.cuts else Receipt
                return kind("inconclusive", f"nothing was sent on those links during {cuts}")
            receipt = Receipt("confirmed", f"{self._stopped_packets:,} packets stopped in {cuts}")
            return self._name_unaffected_links(receipt)

    def stop(self, target: Target) -> None:
        """Restore the links permanently. Raises the thread's exception, if there was one."""
        try:
            self._background.end(within_s=None)
        finally:
            self._join(target)


class Cut(Partition):
    """Cuts the given links: ``n1->n2`` for one direction, ``n1<->n3`` for both, separated by +.

    ``leader`` and ``follower`` are replaced by nodes that are chosen at the start. ``follower`` is the same node in all
    links.
    """

    def __init__(self, name: str, links: str, how: str = "drop") -> None:
        super().__init__(name, how, grudge=self._resolve_roles)
        self._links = frozenset(_parse_links(name, links))
        self._ends = {end for link in self._links for end in (link.source, link.target)}

    def available(self, target: Target) -> str | None:
        """See ``Fault``. Raises InputError if a link refers to an unknown host."""
        names_client = any(host.name in self._ends for host in target.topology.clients)
        if len(target.topology.nodes) == 1 and not (names_client and self._ends.isdisjoint(ROLES)):
            return f"{self.name} needs at least 2 nodes; this cluster has 1"

        known = {host.name for host in target.topology.hosts()} | set(ROLES)
        if unknown_hosts := self._ends - known:
            available = ", ".join(sort_numerically(known))
            raise InputError(f"--fault {self.name}: there is no host {min(unknown_hosts)} (available: {available})")
        return None

    def _resolve_roles(self, target: Target, random: Random) -> frozenset[Link]:
        """Return the links, with the names of nodes in place of ``leader`` and ``follower``."""
        roles: dict[str, str] = {}
        if not self._ends.isdisjoint(ROLES):
            (leader,), others = _leader_and_others(target)
            roles = {"leader": leader, "follower": choose_follower(others, target, random)}

        links = frozenset(
            Link(roles.get(link.source, link.source), roles.get(link.target, link.target)) for link in self._links
        )
        if any(link.source == link.target for link in links):
            raise Unavailable(f"{roles['leader']} leads: there is no link to itself")
        return links


def _parse_links(name: str, text: str) -> list[Link]:
    """Parse links such as ``n1->n2+n1<->n3`` for the fault ``name``. Raises InputError."""
    links = []
    for part in text.split("+"):
        is_two_way = "<->" in part
        source, _, target = part.partition("<->" if is_two_way else "->")
        if not source.strip() or not target.strip():
            raise InputError(f"--fault {name}: links={text}: write n1->n2 or n1<->n2, with + between several")

        link = Link(source.strip(), target.strip())
        links.append(link)
        if is_two_way:
            links.append(link.reverse)
    return links


class BadLinks(_RulesOnLinks):
    """Adds one rule to every selected link: delay, loss, duplication, reordering or rate.

    ``where`` selects nodes (all their links, in both directions), or is ``all``. Raises InputError if the rule language
    does not have the action.
    """

    def __init__(self, name: str, action: str, where: str = "all") -> None:
        # Parsing the action on a made-up link reports a mistake before the run begins.
        try:
            (rule,) = ruleset_from_items([f"a->b {action}"], ("a", "b"))
        except InputError as error:
            raise InputError(f"--fault {name}: {error}") from error

        super().__init__(name)
        self._action = action
        self._description = action
        self._where = where
        self.mechanisms = tuple(filter(None, [rule.action.mechanism]))
        # The probability that the rule acts on a packet. A loss has one of its own.
        self._chance = rule.probability * (rule.action.probability if isinstance(rule.action, Loss) else 1)

    def start(self, target: Target, random: Random) -> Effect:
        """Add the rule to the links."""
        chosen = select(self._where, target, random)
        links = frozenset(
            link for link in target.topology.peer_links() if link.source in chosen or link.target in chosen
        )
        self._add_rules(target, random, links, self._action)

        where = "every link" if len(chosen) == len(target.topology.nodes) else f"all links of {', '.join(chosen)}"
        return Effect(f"{where}: {self._description}", chosen, links)

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the number of packets on which the rule acted."""
        verb, *_ = self._action.split()
        receipt = self._count_packets(target, _PACKET_OUTCOMES[verb])
        if receipt.verdict == "mismatch":  # packets matched, and the rule acted on none
            matched, _ = target.rule_counts(self._rules_name or "")
            chance_to_spare_all = (1 - self._chance) ** matched
            if chance_to_spare_all > _IMPLAUSIBLE:
                return ActedReceipt("inconclusive", f"{receipt.sentence}, which can be chance with so few")
        return receipt


class Jam(BadLinks):
    """Queues all packets between nodes, and delivers them in order when the fault ends, like a stalled network."""

    def __init__(self, name: str, where: str = "all") -> None:
        # Unordered, so that packets sent after the heal do not wait for queued ones. All are due in the order of their
        # arrival.
        super().__init__(name, f"delay {_JAM_S}s unordered", where)
        self._description = "packets queued until the heal"
        self.mechanisms = (Mechanism.DELAY, Mechanism.LOSS)  # a sender takes a queued packet for lost

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the number of queued packets."""
        return self._count_packets(target, "queued")

    def stop(self, target: Target) -> None:
        """Remove the rules, and deliver all queued packets."""
        if self._rules_name:
            super().stop(target)
            target.flush_held()


class MessageFault(BadLinks):
    """Loses or holds one kind of message that the selected nodes send or receive. All others pass.

    ``action`` is ``hold`` or ``drop``. ``kind`` is a message kind, by etcd's name or the Raft paper's. Raises
    InputError if it is unknown.
    """

    def __init__(self, name: str, action: str, kind: str, where: str = "all") -> None:
        if not (kinds := kinds_named(kind)):
            raise unknown("message kind", kind, (*KINDS, *PAPER_NAMES))

        super().__init__(name, action, where)
        self._kind = kinds[0] if len(kinds) == 1 else f"({' or '.join(kinds)})"
        self._description = f"{kind} {_MESSAGE_OUTCOMES[action]}"
        self._links: frozenset[Link] = frozenset()
        self._reach_at_start = Reach()
        self.mechanisms = (Mechanism.MESSAGES,)

    def _rule_text(self, links: str, action: str) -> str:
        return f"{self._kind} and ({links}) {action}"

    def start(self, target: Target, random: Random) -> Effect:
        """Add the rule to the links."""
        effect = super().start(target, random)
        self._links = effect.links
        self._reach_at_start = target.message_reach(effect.links)
        return effect

    def receipt(self, target: Target) -> Receipt:
        """Return a receipt with the number of affected messages, and of those that could not be read."""
        reach = target.message_reach(self._links).since(self._reach_at_start)
        receipt = of_rules(target, self._rules_name or "", _MESSAGE_OUTCOMES[self._action], "messages of that kind")

        if reach.blind:  # traffic passed, and no message could be read
            return Receipt("mismatch", f"{describe_unread_packets(reach)} while it was active, so it could act on none")
        if reach.short:  # too many messages passed unread
            counts = f"{reach.read:,} of at least {reach.read + reach.unread:,} messages"
            return Receipt("mismatch", f"it could act on {counts}, and the others passed: {receipt.sentence}")
        if reach.unread:
            return Receipt(receipt.verdict, f"{receipt.sentence}; {describe_unread_packets(reach)}")
        if receipt.verdict == "inconclusive" and reach.read:
            return Receipt("inconclusive", f"none of the {reach.read:,} messages that passed is of that kind")
        return receipt
