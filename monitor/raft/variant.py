"""The ways in which a system may deviate from Raft as published."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Variant:
    """How one system implements Raft. With the defaults, the fewest properties are checked.

    - ``acks_match``: the response to an accepted append has the append's term, and the index up to which the logs
      agree.
    - ``rejects_name_append``: a rejection carries the index of the entry before the rejected append.
    - ``heartbeats_commit``: a heartbeat contains the leader's full commit index, even if its receiver lacks those
      entries.
    - ``empty_first``: a leader begins its term with an empty entry.
    - ``pre_vote``: pre-votes contain the term that they request, and so do the responses.
    - ``changes_typed``: an entry's type identifies membership changes (etcd's numbers).
    - ``reads_asked``: nodes forward reads as MsgReadIndex, and the leader confirms them by heartbeats with a context.
    - ``most_voters``: the maximum number of nodes that vote, however large the cluster is.
    - ``sends_connected``: the channels for which a node queues no messages while they are disconnected.
    - ``change_types``: types of entries that change the membership, if ``changes_typed`` is False. After such a change,
      the number of voters is unknown until the next election.
    - ``is_raft``: False for another protocol, for which no property is checked.
    - ``not_asked``: a sentence about properties that the protocol's design leaves unchecked. It is reported once
      per recording, and is not a violation.
    - ``in_sync``: a named Raft group commits an entry of any term once all in-sync nodes have it, as in Kafka.
    - ``asks_voters``: a candidate asks only voters, and the voters change only by entries that ``changes_typed`` or
      ``change_types`` identify. If False, a leader and any one other node count as a majority.
    - ``acks_indexed``: a leader counts a copy only after a MsgAppResp with at least its index. ``acks_match`` implies
      this.
    - ``founding_term``: the term of the last entry in the logs of a new cluster (0 if they are empty), provided that
      all its first members vote.
    - ``stores_before``: the message kinds (among MsgVote, MsgPreVote and MsgApp) that a node sends only when its log is
      on disk.
    - ``heartbeats_match``: a heartbeat's commit index is at most what its receiver has acknowledged.
    - ``commits_with_half``: if the number of voters is even, half of them can commit an entry or confirm a read
      (Flexible Paxos).
    - ``restores_by_snapshot``: a leader that restores a backup sends it as a snapshot beyond the end of its log.
    - ``removes_entries``: a named group deletes old entries without a snapshot, so a follower may never get them.
    - ``shows_snapshots``: the codec reports every snapshot that a node receives as a MsgSnap.
    """

    acks_match: bool = False
    rejects_name_append: bool = False
    heartbeats_commit: bool = False
    empty_first: bool = False
    pre_vote: bool = False
    changes_typed: bool = False
    reads_asked: bool = False
    most_voters: int = 4096
    sends_connected: tuple[str, ...] = ()
    change_types: frozenset[int] = frozenset()
    in_sync: bool = False
    is_raft: bool = True
    not_asked: str = ""
    asks_voters: bool = False
    acks_indexed: bool = False
    founding_term: int | None = None
    stores_before: tuple[str, ...] = ()
    heartbeats_match: bool = False
    commits_with_half: bool = False
    restores_by_snapshot: bool = False
    removes_entries: bool = False
    shows_snapshots: bool = False
