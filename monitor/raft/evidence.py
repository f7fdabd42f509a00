"""The rows of a group's tables: what a node has shown, and the message that showed it.

Every message makes several of them. They are Structs, whose constructors run in C.
"""

from __future__ import annotations

from msgspec import Struct

from raftmon.monitor.raft.message import Entry, RaftMessage
from raftmon.monitor.raft.violations import Fact


class HighestAck(Struct, gc=False):
    """The highest index that a follower acknowledged to one leader in one term."""

    index: int
    fact: Fact
    stream: int


class KnownEntry(Struct, gc=False):
    """An entry that a node has shown to be in its log. Only a leader of a term after ``term`` may replace it."""

    term: int
    index: int
    entry_term: int
    fact: Fact


class ShownTerm(Struct, gc=False):
    """A term of a node or of a log entry, and the message that showed it."""

    term: int
    fact: Fact


class ShownCommit(Struct, gc=False):
    """A leader's commit index, and the message that showed it."""

    index: int
    fact: Fact


class SentEntry(Struct, gc=False):
    """An entry as it was first sent: a hash of its content, and the term of the entry before it (-1: not seen)."""

    digest: int
    previous_term: int
    fact: Fact


class CommittedEntry(Struct, gc=False):
    """An entry of ``term`` that the leader of ``committed_in`` committed, and the message that announced it."""

    term: int
    committed_in: int
    fact: Fact


class CheckedAppend(Struct, gc=False):
    """The entries of an append, and all else on which their checks depended. An equal append has nothing new."""

    entries: tuple[Entry, ...]
    term: int
    previous_term: int
    previous_index: int
    committed_count: int


class LogConflict(Struct):
    """An append that its receiver must refuse, and the receiver's entry that proves it."""

    append: RaftMessage
    entry: KnownEntry


class ReadRequest(Struct, gc=False):
    """A MsgReadIndex: its number among the group's messages, and the highest commit index by then."""

    message_number: int
    commit_index: int
    fact: Fact
