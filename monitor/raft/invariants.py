"""Checks Raft's safety properties on the messages alone (Ongaro and Ousterhout 2014, figure 3).

``LIMITS`` describes what each check cannot detect. A violation names the messages that contradict each other. Nothing
is concluded from missing messages.

``monitor/raft/steady.py`` applies the changes for steady traffic: update both together.

Checks partitions whose leader is appointed and not elected (Kafka's): who may lead, and which entries replicas need.

The codec extracts the cluster's metadata about partitions, as ``extra`` of the message that committed it
(``adapters/kafka/codec.py``). Metadata that was not recorded, or that names an unknown node, is not checked.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from raftmon.monitor.raft.directory import Incarnations, same_host
from raftmon.monitor.raft.group import Group
from raftmon.monitor.raft.message import LEADER_KINDS, RaftMessage
from raftmon.monitor.raft.violations import (
    INVARIANTS,
    LIMITS,
    Fact,
    Violation,
    Witness,
    fact_of,
    fact_witness,
    sent_together,
    witness_of,
)

_MOST = 10_000


@dataclass(slots=True)
class _Partition:
    epoch: int | None = None
    in_sync: frozenset[str | None] | None = None
    eligible: frozenset[str | None] = frozenset()
    named_by: Fact | None = None  # the message that named these sets
    named: dict[int, tuple[str, Fact]] = field(default_factory=dict)  # term -> leader, and the message that named it


class Behind(NamedTuple):
    """A node in the in-sync set that was sent a committed entry late, and the message that added it to the set."""

    partition: str
    node: str
    term: int
    lacks: int
    sent: Fact
    named_by: Fact


class InSync:
    """The metadata of each partition. Counts in ``checked`` the leaders and the late followers that were checked."""

    def __init__(self, checked: dict[str, int]) -> None:
        self._checked = checked
        self._partitions: dict[str, _Partition] = {}
        self._behind: list[Behind] = []

    def forget(self) -> None:
        """Forget all sets and epochs, because messages are missing and the metadata may have changed."""
        self._partitions.clear()
        self._behind.clear()

    def lacks(self, message: RaftMessage, index: int, fact: Fact) -> None:
        """Record that a follower is sent the entry at ``index``, which is already committed, so it may not be in sync.

        This is kept until the next metadata, because its leader may know already that the follower left the set.
        """
        known = self._partitions.get(message.group)
        if known is None or known.named_by is None or known.in_sync is None or known.epoch is None:
            return
        if message.target is None or None in known.in_sync or known.epoch + 1 != message.term:
            return
        self._checked["in_sync_complete"] += 1
        if message.target in known.in_sync and len(self._behind) < _MOST:
            self._behind.append(Behind(message.group, message.target, message.term, index, fact, known.named_by))

    def still_behind(self, details: Mapping[str, Any]) -> list[Behind]:
        """Return and forget the late followers, except those of partitions that these later metadata change."""
        changed = {*details["pending"], *(one["partition"] for one in details["partitions"])}
        found = [one for one in self._behind if one.partition not in changed]
        self._behind.clear()
        return found

    def outsider(self, details: Mapping[str, Any], fact: Fact) -> tuple[str, Fact] | None:
        """Process what an entry says about a partition. Return its new leader if that was neither in sync nor eligible.

        The result includes the message that defined the set.
        """
        known = self._partitions.get(details["partition"])
        if known is None:
            if len(self._partitions) >= _MOST:
                return None
            known = self._partitions[details["partition"]] = _Partition()
        wrong = None
        if details["names_leader"]:
            wrong = self._judged(known, details["leader"]) if not details["recovering"] else None
            if details["epoch"] is not None:
                known.epoch = details["epoch"]
            elif known.epoch is not None:
                known.epoch += 1
            if details["leader"] is not None and known.epoch is not None:
                known.named[known.epoch + 1] = (details["leader"], fact)
        if details["in_sync"] is not None:
            known.in_sync, known.named_by = frozenset(details["in_sync"]), fact
        if details["eligible"] is not None:
            known.eligible = frozenset(details["eligible"])
        return wrong

    def _judged(self, known: _Partition, leader: str | None) -> tuple[str, Fact] | None:
        if leader is None or known.in_sync is None or known.named_by is None:
            return None
        may_lead = known.in_sync | known.eligible
        if None in may_lead:
            return None
        self._checked["in_sync_leader"] += 1
        return None if leader in may_lead else (leader, known.named_by)

    def named(self, partition: str) -> Mapping[int, tuple[str, Fact]]:
        """Return the leader of each term according to the metadata, with the message that named it."""
        known = self._partitions.get(partition)
        return {} if known is None else known.named


__all__ = ["INVARIANTS", "LIMITS", "InvariantChecker", "Violation", "Witness"]

_MAX_VIOLATIONS = 1000
_MAX_GROUPS = 10_000
_UNNAMED = re.compile(r"[0-9a-f]{12,16}")  # how ``Directory`` shows an id until it knows the name
MAX_INDEXES = 40_000  # of all groups together; an entry with all that is known of it takes some 1.2 KB


class InvariantChecker:
    """Checks messages in their recorded order. ``feed`` returns the violations that each message completes.

    ``renamed`` maps labels to nodes' later names. ``incarnations`` knows when a name went to another node. Each
    violation is collected once. The newest 20,000 to 40,000 entries are remembered. ``forgotten`` counts the others.
    """

    def __init__(self, renamed: Mapping[str, str] | None = None, incarnations: Incarnations | None = None) -> None:
        self._renamed = renamed if renamed is not None else {}
        self._incarnations = incarnations or Incarnations()
        self._seen: set[tuple[object, ...]] = set()
        self.violations: list[Violation] = []
        self.checked = dict.fromkeys(INVARIANTS, 0)
        self._groups: dict[str, Group] = {}
        self._terms: dict[tuple[int, str], tuple[int, Fact]] = {}
        self._commits: dict[tuple[int, str], tuple[int, Fact]] = {}
        self.forgotten = 0
        self._entries = 0  # of all groups
        self._in_sync = InSync(self.checked)
        self._undecided: dict[tuple[str, str], Callable[[], None]] = {}
        self._named = len(self._renamed)  # how many names the tables reflect

    def feed(self, message: RaftMessage, comment: str | None = None) -> list[Violation]:
        """Process one message. ``comment`` describes what a rule did to it (``drop MsgAppResp …``, ``forge …``)."""
        before = len(self.violations)
        if self._named != len(self._renamed):
            for known_group in self._groups.values():
                known_group.rename(self._name)
            undecided, self._undecided, self._named = self._undecided, {}, len(self._renamed)
            for decide in undecided.values():
                decide()
        if message.source is not None:
            group = self._groups.get(message.group)
            if group is None and len(self._groups) < _MAX_GROUPS:
                group = self._groups[message.group] = Group()
            if group is not None:
                self._check(group, message, fact_of(message), comment)
        return self.violations[before:]

    def _check(self, group: Group, message: RaftMessage, fact: Fact, _comment: str | None) -> None:
        kind = message.kind
        self._monotonic(message, fact)
        if kind in LEADER_KINDS and message.term:
            self._leads(group, message, fact)
            source, target = self._name(message.source), self._name(message.target)
            for name in (source, target):
                group.reached[name] = max(message.term, group.reached.get(name, 0))
            if group.outlived(message, source):
                return
            self._is_named(message.group, message.term, fact)
        if kind == "MsgApp" and message.term:
            self._append(group, message, fact)
        elif kind == "MsgHeartbeat" and message.term and message.commit:
            self._commit(group, message, fact)
        elif kind in ("MsgVoteResp",) and not message.reject:
            self._vote(group, message, fact)
        elif kind == "MsgAppResp" and not message.reject and message.index:
            self._accepts(group, message, fact)
        elif kind == "MsgTrunc" and message.log_term:
            self._cuts(group, message)
        if message.extra is not None and "partitions" in message.extra:
            self._names(message, message.extra, fact)
        elif message.extra is not None and "lacks" in message.extra:
            self._in_sync.lacks(message, message.extra["lacks"], fact)

    def _report(
        self, rule: str, message: RaftMessage, key: tuple[object, ...], sentence: str, *earlier: Witness
    ) -> None:
        """Report that a message contradicts earlier ones. ``key`` identifies the contradiction within the group."""
        self._add(rule, message.group, key, sentence, *earlier, witness_of(message))

    def _is_new(self, rule: str, group: str, key: tuple[object, ...]) -> bool:
        """Whether a violation was not reported yet, and there is room for it."""
        return (rule, group, *key) not in self._seen and len(self.violations) < _MAX_VIOLATIONS

    def _add(self, rule: str, group: str, key: tuple[object, ...], sentence: str, *witnesses: Witness) -> None:
        if self._is_new(rule, group, key):
            self._seen.add((rule, group, *key))
            self.violations.append(Violation(rule, sentence, witnesses, group))

    def _add_if_two(
        self, nodes: tuple[str | None, str | None], rule: str, group: str, sentence: str, *witnesses: Witness
    ) -> None:
        """Report a contradiction that needs two different nodes. ``sentence`` identifies it within the group.

        In a record that begins late, an id may not be known yet as that of a named node. Then its name decides later.
        """
        one, other = map(self._name, nodes)
        if bool(_UNNAMED.fullmatch(one)) == bool(_UNNAMED.fullmatch(other)):
            if one != other:
                self._add(rule, group, (sentence,), sentence, *witnesses)
        elif len(self._undecided) < _MAX_VIOLATIONS:
            later = partial(self._add_if_two, nodes, rule, group, sentence, *witnesses)
            self._undecided.setdefault((group, sentence), later)

    def _name(self, node: str | None) -> str:
        return self._renamed.get(node or "", node or "")

    def _same(self, one: str | None, other: str | None) -> bool:
        return one == other or self._name(one) == self._name(other)

    def _monotonic(self, message: RaftMessage, fact: Fact) -> None:
        if not message.channel.ordered or not message.term:
            return
        kind, stream = message.kind, (message.channel.stream, message.group)
        if kind == "MsgPreVote" or (kind == "MsgPreVoteResp" and not message.reject):
            return
        extra = message.extra or {}
        if extra.get("request_term") or extra.get("stored"):
            return
        if not message.channel.answers_bear_own_term and kind in ("MsgVoteResp", "MsgAppResp"):
            return
        self.checked["terms_monotonic"] += 1
        known = self._terms.get(stream)
        if known is not None and message.term < known[0] and message.channel.stale_senders and kind in LEADER_KINDS:
            return
        if known is not None and message.term < known[0]:
            if sent_together(known[1], message):
                return
            sentence = f"{message.source} sent term {message.term} after term {known[0]} on the same stream"
            key = (message.channel.stream, known[0], message.term)
            self._report("terms_monotonic", message, key, sentence, fact_witness(known[1]))
        else:
            self._terms[stream] = (message.term, fact)
        if kind == "MsgApp":
            self.checked["commit_monotonic"] += 1
            known = self._commits.get(stream)
            if known is not None and message.commit < known[0]:
                sentence = f"{message.source} sent commit {message.commit} after commit {known[0]} on the same stream"
                key = (message.channel.stream, known[0], message.commit)
                self._report("commit_monotonic", message, key, sentence, fact_witness(known[1], f", commit {known[0]}"))
            else:
                self._commits[stream] = (message.commit, fact)
        if len(self._terms) > 100_000:
            for table in (self._terms, self._commits):
                table.clear()
            self.forgotten += 100_000

    def _leads(self, group: Group, message: RaftMessage, fact: Fact) -> None:
        self.checked["election_safety"] += 1
        known = group.leaders.get(message.term)
        if known is None:
            group.leaders[message.term] = fact
            for accept in group.followed.get(message.term, {}).values():
                if not self._same(accept[5], message.source):
                    self._stale(message.group, accept, fact)
        elif not self._same(known[4], message.source):
            sentence = f"{known[4]} and {message.source} both act as leader of term {message.term}"
            both = fact_witness(known), witness_of(message)
            self._add_if_two((known[4], message.source), "election_safety", message.group, sentence, *both)

    def _vote(self, group: Group, message: RaftMessage, fact: Fact) -> None:
        if message.target is None or not message.term:
            return
        if not message.channel.answers_bear_own_term and not (message.extra or {}).get("vote_term"):
            return
        self.checked["one_vote"] += 1
        key = (message.term, self._name(message.source))
        known = group.votes.setdefault(key, fact)
        if not self._same(known[5], message.target):
            if not self._incarnations.same(self._name(message.source), known[7], fact[7]):
                group.votes[key] = fact
                return
            sentence = f"{message.source} voted in term {message.term} for {known[5]} and for {message.target}"
            both = fact_witness(known), witness_of(message)
            self._add_if_two((known[5], message.target), "one_vote", message.group, sentence, *both)

    def _accepts(self, group: Group, message: RaftMessage, fact: Fact) -> None:
        if message.target is None or not message.term or not message.channel.answers_bear_own_term:
            return
        self.checked["no_stale_append"] += 1
        accepted = group.followed.setdefault(message.term, {})
        if len(accepted) < 1000:
            accepted.setdefault(self._name(message.source), fact)
        leader = group.leaders.get(message.term)
        if leader is not None and not self._same(leader[4], message.target):
            self._stale(message.group, fact, leader)

    def _stale(self, group: str, accept: Fact, real: Fact) -> None:
        _, _, _, _, follower, leader, term, _ = accept
        sentence = f"{follower}, in term {term}, accepted an append of {leader}, but {real[4]} leads that term"
        self._add_if_two((leader, real[4]), "no_stale_append", group, sentence, *map(fact_witness, (accept, real)))

    def _names(self, message: RaftMessage, details: Mapping[str, Any], fact: Fact) -> None:
        """Check the leaders and the in-sync sets of partitions in the cluster's metadata."""
        if details["gap"]:
            self._in_sync.forget()
        for behind in self._in_sync.still_behind(details):
            name = self._renamed.get(behind.node, behind.node)
            if not self._incarnations.same(name, behind.named_by[0], behind.sent[0]):
                continue  # its disk was emptied after the metadata listed it as in sync
            sentence = (
                f"{behind.node} is in sync in {behind.partition}, and lacks entry {behind.lacks}, which is committed"
            )
            witnesses = fact_witness(behind.named_by), fact_witness(behind.sent, f", commits {behind.lacks}")
            self._add("in_sync_complete", behind.partition, (behind.node, behind.term), sentence, *witnesses)
        for one in details["partitions"]:
            outsider = self._in_sync.outsider(one, fact)
            if outsider is not None:
                sentence = f"{outsider[0]} is to lead {one['partition']}, but was neither in sync nor eligible"
                key = (one["index"], outsider[0])
                witnesses = fact_witness(outsider[1]), witness_of(message)
                self._add("in_sync_leader", one["partition"], key, sentence, *witnesses)
            group = self._groups.get(one["partition"])
            for term, leader in list(group.leaders.items()) if group is not None else ():
                self._is_named(one["partition"], term, leader)

    def _is_named(self, group: str, term: int, fact: Fact) -> None:
        named, leader = self._in_sync.named(group).get(term), fact[4]
        if named is None:
            return
        self.checked["named_leader"] += 1
        if not self._same(named[0], leader) and not same_host(named[0], leader):
            sentence = f"{leader} leads {group} in term {term}, for which the metadata name {named[0]}"
            self._add(
                "named_leader", group, (term, named[0], leader), sentence, fact_witness(named[1]), fact_witness(fact)
            )

    def _cuts(self, group: Group, message: RaftMessage) -> None:
        self.checked["no_cut_below_commit"] += 1
        # The leader says that its own log has nothing after this index up to the term of the follower's last entry.
        lost = (at for at, one in group.committed.items() if at > message.index and one[0] <= message.log_term)
        index = min(lost, default=None)
        if index is not None:
            term, _, committed = group.committed[index]
            sentence = (
                f"{message.source}, leader of term {message.term}, has {message.target} cut its log behind "
                f"{message.index}, but entry {index} of term {term} was committed"
            )
            key = (message.term, message.target, index)
            self._report("no_cut_below_commit", message, key, sentence, fact_witness(committed, f", commits {index}"))

    def _append(self, group: Group, message: RaftMessage, fact: Fact) -> None:
        group.by_leader.setdefault(message.term, {})
        if len(group.by_leader) > 64:
            del group.by_leader[min(group.by_leader)]
        if message.index and message.log_term:
            self._place(group, message, message.index, message.log_term, fact)
        previous = message.log_term if message.index or not message.log_term else -1
        seen_as = (message.term, message.log_term, message.index, len(group.committed))
        again = message.entries is group.seen and seen_as == group.seen_as
        group.seen, group.seen_as = message.entries, seen_as
        for index, term, digest in () if again else _places(message):
            self.checked["log_matching"] += 1
            known = group.entries.get((index, term))
            if known is None:
                group.entries[index, term] = (digest, previous, fact)
                self._entries += 1
            elif known[0] != digest or (previous >= 0 <= known[1] != previous):
                what = "with other contents" if known[0] != digest else "after an entry of another term"
                sentence = f"entry {index} of term {term} was sent twice, the second time {what}"
                self._report("log_matching", message, (index, term, digest, previous), sentence, fact_witness(known[2]))
            self._place(group, message, index, term, fact)
            previous = term
        self._commit(group, message, fact)
        while self._entries > MAX_INDEXES:
            self._forget(max(self._groups.values(), key=lambda one: len(one.entries)))

    def _place(self, group: Group, message: RaftMessage, index: int, term: int, fact: Fact) -> None:
        """The leader says that its log holds an entry of ``term`` at ``index``."""
        self.checked["leader_append_only"] += 1
        known = group.by_leader[message.term].setdefault(index, (term, fact))
        if known[0] != term:
            sentence = (
                f"the leader of term {message.term} has an entry of term {known[0]} at {index}, then of term {term}"
            )
            self._report(
                "leader_append_only", message, (message.term, index, known[0], term), sentence, fact_witness(known[1])
            )
        committed = group.committed.get(index)
        if committed is not None and message.term > committed[1]:
            self.checked["leader_completeness"] += 1
            if committed[0] != term:
                sentence = (
                    f"entry {index} of term {committed[0]} was committed in term {committed[1]}, but {message.source}, "
                    f"leader of term {message.term}, has one of term {term} there"
                )
                key = (message.term, index, committed[0], term)
                self._report("leader_completeness", message, key, sentence, fact_witness(committed[2]))

    def _commit(self, group: Group, message: RaftMessage, fact: Fact) -> None:
        """The leader says that everything up to ``commit`` is committed: what is known of its log there is."""
        leader_log = group.by_leader.get(message.term)
        if leader_log is None:
            return
        done = group.committed_to.get(message.term)
        if done is None:
            # Entries of earlier terms may be known from this leader by now; those before its first one are not.
            done = min(leader_log, default=message.commit + 1) - 1
        if message.commit <= done:
            return
        stop = min(message.commit, done + 100_000)
        places: Iterable[int] = range(done + 1, stop + 1)
        if stop - done > len(leader_log):  # indexes with gaps (ZooKeeper's start again with each epoch)
            stop = message.commit
            places = sorted(index for index in leader_log if done < index <= stop)
        for index in places:
            held = leader_log.get(index)
            if held is None:
                continue
            self.checked["state_machine_safety"] += 1
            known = group.committed.get(index)
            if known is None:
                group.committed[index] = (held[0], message.term, fact)
            elif known[0] != held[0]:
                sentence = f"at {index} an entry of term {known[0]} was committed, and later one of term {held[0]}"
                earlier = fact_witness(known[2], f", commits {index}")
                self._report("state_machine_safety", message, (index, known[0], held[0]), sentence, earlier)
        group.committed_to[message.term] = stop

    def _forget(self, group: Group) -> None:
        first = sorted(group.entries)[len(group.entries) // 2]
        edge, size = first[0], len(group.entries)
        group.entries = {key: value for key, value in group.entries.items() if key >= first}
        group.committed = {index: value for index, value in group.committed.items() if index >= edge}
        for term, leader_log in group.by_leader.items():
            group.by_leader[term] = {index: value for index, value in leader_log.items() if index >= edge}
        self.forgotten += size - len(group.entries)
        self._entries -= size - len(group.entries)
        group.forget()


def _places(message: RaftMessage) -> list[tuple[int, int, int]]:
    """Return (index, term, digest) for each log index in the message. nats-server's entries may share an index."""
    entries = message.entries
    if entries and (len(entries) == 1 or entries[0].index != entries[-1].index):
        return [(entry.index, entry.term, hash((entry.type, entry.data))) for entry in entries]
    if entries:
        return [(entries[0].index, entries[0].term, hash(tuple((entry.type, entry.data) for entry in entries)))]
    return []
