"""Finds the proof that a leader in office does not get on: with a follower, with a commit, or with a write."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.progress.period import RESPONSE_KINDS, QuorumPeriod, Stall, StallCause, thin_out
from raftmon.driver.testing.progress.rounds import REQUEST_KINDS
from raftmon.monitor.raft.message import LEADER_KINDS

MAX_BEATS = 60
"""So many messages may show a node alive while nothing advances."""
_BEAT_GAP_NS = 250_000_000
"""Closer messages count as one: each read may cause a heartbeat, and a transport may back off for 10 s."""
_LARGE_APPEND_BYTES = 64 * 1024
"""Copies of such appends may fill a connection, while heartbeats overtake the queued entries on another one."""
_MAX_FAILED_WRITES = 3


class Reign:
    """The messages of the newest leader's term, including those before the period."""

    def __init__(self, recording: Sequence[Message], newest: Message, period: QuorumPeriod) -> None:
        self.leader = newest.source
        self.term = newest.term
        self._period = period
        self._followers = sorted(period.nodes - period.leaving - {self.leader})

        own = [message for message in recording if message.source == self.leader and message.term == self.term]
        self._sent = [message for message in own if message.kind in LEADER_KINDS]
        self._candidacy = next((message for message in own if message.kind == "MsgVote"), None)
        began_ns = self._sent[0].time_ns
        self._received = [
            message for message in recording if message.target == self.leader and message.time_ns >= began_ns
        ]

    @property
    def last_index(self) -> int:
        """The last entry that the leader is known to have."""
        inherited = 0 if self._candidacy is None else self._candidacy.index
        return max(inherited, *map(_highest_index, self._sent))

    def match_index(self, follower: str) -> int:
        """Return the last entry that a follower has acknowledged to the leader."""
        return max((ack.index for ack in self._list_acks(follower)), default=0)

    def list_lagging(self, index: int) -> list[str]:
        """Return the followers that have not acknowledged an entry."""
        return [follower for follower in self._followers if self.match_index(follower) < index]

    def find_stalls(self) -> Iterator[Stall]:
        """Yield the stalls. There are none unless the system's responses show how far a follower is."""
        variant = self._period.variant
        if not (variant.acks_match or variant.acks_indexed):
            return
        for follower in self._followers:
            yield from self._find_lag(follower)
        if variant.heartbeats_commit or variant.heartbeats_match:
            yield from self._find_missing_commit()
        yield from self._find_missing_append()

    def _list_acks(self, follower: str) -> list[Message]:
        return [
            message
            for message in self._received
            if message.source == follower
            and message.kind in RESPONSE_KINDS
            and not message.reject
            and message.term in (0, self.term)
        ]

    def _count_beats(self, messages: Iterable[Message], since_ns: int) -> list[Message]:
        """Return those of the messages that count towards ``MAX_BEATS``: the leader led before and after them."""
        large = (sent for sent in self._sent if sent.kind == "MsgApp" and sent.size >= _LARGE_APPEND_BYTES)
        since_ns = max(since_ns, self._period.began_ns, *(append.time_ns for append in large))
        until_ns = self._sent[-1].time_ns
        return thin_out((message for message in messages if since_ns < message.time_ns <= until_ns), _BEAT_GAP_NS)

    def _find_lag(self, follower: str) -> Iterator[Stall]:
        match = self.match_index(follower)
        # Some systems acknowledge only appends with entries, so a follower may have all earlier ones and not say so.
        known = match if match or self._candidacy is None else self._candidacy.index
        ahead = next((sent for sent in self._sent if _highest_index(sent) > known), None)
        if ahead is None or (not match and self._candidacy is None):
            return

        # A leader that searches the follower's log backwards advances, too.
        to_follower = [sent for sent in self._sent if sent.target == follower]
        appends = [sent for sent in to_follower if sent.kind == "MsgApp" and sent.time_ns >= ahead.time_ns]
        steps = [ahead, *(ack for ack in self._list_acks(follower) if match and ack.index == match)][:2]
        steps += [min(appends, key=lambda append: append.index)] if appends else []
        since_ns = max(self._period.receiving_until_ns.get(follower, 0), *(step.time_ns for step in steps))

        beats = self._count_beats((message for message in self._received if message.source == follower), since_ns)
        if len(beats) >= MAX_BEATS:
            yield self._explain_lag(follower, beats, to_follower)

    def _explain_lag(self, follower: str, beats: Sequence[Message], to_follower: Sequence[Message]) -> Stall:
        leader = self.leader
        match = self.match_index(follower)
        data = [sent for sent in to_follower if sent.kind == "MsgSnap" or sent.last_index > match]
        recent = [sent for sent in to_follower if sent.time_ns > beats[len(beats) // 2].time_ns]
        refusals = [beat for beat in beats if beat.kind in RESPONSE_KINDS and beat.reject]

        kind = StallCause.NO_CATCH_UP
        if not recent:
            node, cause = leader, f"{leader} sends it nothing"
        elif all(beat.kind in REQUEST_KINDS for beat in beats):
            node, cause = follower, f"{follower} asks for votes, and does not respond to {leader}"
        elif refusals and refusals[-1].time_ns > recent[0].time_ns:
            kind = StallCause.NO_REPAIR
            node, cause = leader, f"{follower} refuses the appends, and {leader} does not repair its log"
        elif data and data[-1].time_ns >= recent[0].time_ns:
            node, cause = follower, f"{follower} does not acknowledge what {leader} sends it again and again"
        elif data and data[-1].kind == "MsgSnap":
            node, cause = leader, f"{leader} sends it only heartbeats since a snapshot that was not acknowledged"
        else:
            node, cause = leader, f"{leader} sends it neither the entries nor a snapshot"

        sentence = (
            f"{follower} does not catch up with {leader}, leader of term {self.term}: it still lacks entry "
            f"{self.last_index} after {len(beats)} of its messages to {leader}; {cause}"
        )
        return Stall(kind, node, sentence, [*data[-1:], beats[0], *recent[-1:], beats[-1]])

    def _find_missing_commit(self) -> Iterator[Stall]:
        if self._candidacy is None or not self._followers or self._period.leaving:
            return
        # An entry of an earlier term may stay uncommitted, however many nodes have it.
        index = max(self._candidacy.index, *(sent.commit for sent in self._sent)) + 1
        acks = [
            next((ack for ack in self._list_acks(follower) if ack.index >= index and ack.delivered), None)
            for follower in self._followers
        ]
        stored = [ack for ack in acks if ack is not None]
        if len(stored) < len(acks):
            return

        beats = self._count_beats(self._sent, max(ack.time_ns for ack in stored))
        if len(beats) >= MAX_BEATS:
            sentence = (
                f"{self.leader}, leader of term {self.term}, has not committed its entry {index} after "
                f"{len(beats)} heartbeats, although {', '.join(self._followers)} acknowledged it"
            )
            yield Stall(StallCause.NO_COMMIT, self.leader, sentence, [*stored, beats[-1]])

    def _find_missing_append(self) -> Iterator[Stall]:
        last_index = self.last_index
        if self.list_lagging(last_index):
            return
        appended = next((sent for sent in self._sent if _highest_index(sent) == last_index), self._sent[0])
        writes = self._period.failed_writes
        failed = [write for write in writes if write.node == self.leader and write.time_ns > appended.time_ns]
        if len(failed) < _MAX_FAILED_WRITES:
            return

        responses = (message for message in self._received if message.kind in RESPONSE_KINDS)
        beats = self._count_beats(responses, failed[0].time_ns)
        if len(beats) >= MAX_BEATS:
            sentence = (
                f"{self.leader}, leader of term {self.term}, appended none of {len(failed)} writes while it got "
                f"{len(beats)} responses to its heartbeats; the last write ended with: {failed[-1].error}"
            )
            yield Stall(StallCause.NO_APPEND, self.leader, sentence, [appended, beats[-1]])


def find_reign(recording: Sequence[Message], period: QuorumPeriod) -> Reign | None:
    """Return the reign of the newest leader that sent a message in the period, or None."""
    led = [message for message in period.select(recording) if message.kind in LEADER_KINDS and message.term]
    return Reign(recording, max(led, key=lambda message: message.term), period) if led else None


def _highest_index(message: Message) -> int:
    """Return the last entry that a leader's message shows it to have."""
    previous = message.index if message.kind == "MsgApp" else 0
    return max(previous, message.last_index, message.snapshot_index, message.commit)
