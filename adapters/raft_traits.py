"""The choices that Raft leaves to an implementation, as an adapter declares them for ``raftmon test raft``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.adapters.capabilities import Learners, Members, MoveLeader
from raftmon.setup.disks.pages import Disk
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import STOP_GRACE_S

READS = ("linearizable", "local")


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftTraits:
    """The attribute ``raft_traits`` of an adapter. The defaults describe the Raft of the paper's figure 2.

    Sections refer to Ongaro's thesis.

    ``election_timeout_s``
        the shortest and the longest time without a leader after which a node starts an election
    ``check_quorum``
        whether a leader steps down when no majority responds (6.2)
    ``leader_stickiness``
        whether a node grants no vote while it hears a leader (4.2.3)
    ``later_term_resets_timer``
        whether a follower resets its election timer whenever it adopts a later term, even if it refuses its vote
    ``refuses_silently``
        whether a node may refuse a vote, or a message of an earlier term, without a response
    ``commits_with_half``
        whether half of an even number of voters commits an entry, as in Flexible Paxos; elections need a majority.
        If you have your own codec in Python, also set this in its ``Variant``
    ``concurrent_writes``
        whether a leader appends a write while an earlier one is not committed
    ``blocks_store``
        whether a node's own store cannot be read (``Inspect``) while the node has an uncommitted write
    ``bisects_log``
        whether a new leader searches for a follower's last matching entry from the middle of the log, not from its end
    ``reads``
        ``linearizable``, or ``local`` if reads may be stale
    ``relays_reads``
        whether a former leader passes a follower's request for a read index on to the new leader
    ``append_entries``, ``append_bytes``
        the most entries, or bytes of entries, in one append; None if there is no such limit
    ``timeout_now``
        whether ``move_leader`` works as in 3.10: the leader stops writes, updates the target, and sends it TimeoutNow
    ``changes_voters``
        whether ``add_member`` and ``remove_member`` change the voters by an entry that the codec calls ``conf_change``
    ``promotes_caught_up``
        whether ``promote`` refuses a learner that is far behind (4.2.1)
    ``snapshot_options``, ``snapshot_writes``
        the adapter options that make nodes take snapshots early, and how many writes a follower must then miss to need
        a snapshot; None if the system has no snapshots
    ``defers_compaction``
        whether a leader keeps the entries after a snapshot that it has sent, while the follower installs it
    ``repairs_torn_writes``
        whether a node starts by itself after a power cut that left only some sectors of an unsynced append
    ``weakest_disk``
        the weakest ``disk`` of the fault ``power-cut`` that a node survives: ``ext4``; ``renames`` if it syncs the
        folder of each rename and removal that it relies on; ``posix`` if it also does so for each new file
    ``window_appends``
        how many appends a leader sends to a follower without an acknowledgement; None if that is not known
    ``silent_connection_s``
        after how long a node replaces a connection on which nothing arrives; None if it waits for TCP to retransmit
    ``catch_up_timeouts``, ``refusal_timeouts``
        bounds of the test scripts, in longest election timeouts: how long a running node may lag behind its leader
        after a heal (needs ``Inspect``), and for how long one request of an operator may make all writes fail; None if
        there is no such bound
    ``always_pre_votes``, ``serves_at_followers``, ``answers_old_leader``, ``syncs_snapshots``
        whether every election begins with a pre-vote, whose refusal tells a later term (9.6); a follower serves reads
        and forwards writes; a node responds to the leader of an earlier term; a node syncs a snapshot before it
        acknowledges it. A test that does not see such a behaviour fails with the trait, and else does not apply
    ``serves_at_first_try``
        whether a healthy cluster never fails a legal request. Tests then repeat one only after a recorded disturbance
    ``options``
        the adapter options for directed tests, such as short timeouts. The user's options take precedence
    """

    election_timeout_s: tuple[float, float] = (0.15, 2.0)
    check_quorum: bool = False
    leader_stickiness: bool = False
    later_term_resets_timer: bool = False
    refuses_silently: bool = False
    commits_with_half: bool = False
    concurrent_writes: bool = True
    blocks_store: bool = False
    bisects_log: bool = False
    reads: str = "linearizable"
    relays_reads: bool = False
    append_entries: int | None = None
    append_bytes: int | None = None
    timeout_now: bool = False
    changes_voters: bool = False
    promotes_caught_up: bool = False
    snapshot_options: Mapping[str, Any] = field(default_factory=dict)
    snapshot_writes: int | None = None
    defers_compaction: bool = False
    repairs_torn_writes: bool = False
    weakest_disk: str = "ext4"
    window_appends: int | None = None
    silent_connection_s: float | None = None
    catch_up_timeouts: float | None = None
    refusal_timeouts: float | None = None
    always_pre_votes: bool = False
    serves_at_followers: bool = False
    answers_old_leader: bool = False
    syncs_snapshots: bool = False
    serves_at_first_try: bool = False
    options: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Raise InputError for a value that no system can have."""
        match self.election_timeout_s:
            case (int() | float() as shortest, int() | float() as longest) if 0 < shortest <= longest:
                pass
            case other:
                raise InputError(
                    f"RaftTraits: election_timeout_s is {other!r}: give the shortest and the longest, as (0.15, 0.3)"
                )

        if self.reads not in READS:
            raise InputError(f"RaftTraits: reads is {self.reads!r}: give {' or '.join(READS)}")

        if self.weakest_disk not in list(Disk):
            raise InputError(f"RaftTraits: weakest_disk is {self.weakest_disk!r}: give {' or '.join(Disk)}")

        for name in ("silent_connection_s", "catch_up_timeouts", "refusal_timeouts"):
            bound = getattr(self, name)
            if bound is not None and not (isinstance(bound, int | float) and bound > 0):
                raise InputError(f"RaftTraits: {name} is {bound!r}: give a positive number, or None")

        for name in ("append_entries", "append_bytes", "snapshot_writes", "window_appends"):
            limit = getattr(self, name)
            if limit is not None and (not isinstance(limit, int) or limit < 1):
                raise InputError(f"RaftTraits: {name} is {limit!r}: give a positive integer, or None")


def traits_of(adapter: object) -> RaftTraits:
    """Return the traits that an adapter declares, or the defaults. Raises InputError if they are no RaftTraits."""
    traits = getattr(adapter, "raft_traits", RaftTraits())
    if not isinstance(traits, RaftTraits):
        raise InputError(f"the adapter's raft_traits is {traits!r}: give RaftTraits(...), from raftmon.systems")
    return traits


def find_stop_grace_s(adapter: object) -> float:
    """Return how long a node may take to end after SIGTERM. It may wait for an election or two, as etcd does."""
    return STOP_GRACE_S + 2 * traits_of(adapter).election_timeout_s[1]


def timeouts_from(shortest_ms: float | None, factor: float = 2.0) -> tuple[float, float]:
    """Return ``election_timeout_s`` of a system whose longest timeout is ``factor`` times its shortest."""
    assert shortest_ms is not None
    return shortest_ms / 1000, factor * shortest_ms / 1000


def with_defaults(options: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return an adapter's options with ``defaults`` for the missing ones. The ``server_flags`` of both are joined."""
    merged = {**defaults, **options}
    if "server_flags" in defaults and "server_flags" in options:
        flags = options["server_flags"]
        merged["server_flags"] = [*defaults["server_flags"], *(flags.split(",") if isinstance(flags, str) else flags)]
    return merged


def with_required_flags(options: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    """Return ``with_defaults``, but the ``server_flags`` of ``defaults`` come last, so that they count."""
    merged = with_defaults(options, {**defaults, "server_flags": []} if "server_flags" in defaults else defaults)
    if "server_flags" in defaults:
        merged["server_flags"] = [*merged["server_flags"], *defaults["server_flags"]]
    return merged


def with_early_snapshots(adapter: object, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return an adapter's options with those that make its server compact the log after few writes."""
    return with_required_flags(options, traits_of(adapter).snapshot_options)


def lacks_snapshots(adapter: object) -> str | None:
    """Return why a test cannot make a leader send a snapshot, or None."""
    if traits_of(adapter).snapshot_writes is None:
        return "the adapter cannot make this server send a snapshot early (trait snapshot_writes)"
    return None


def lacks_members(adapter: object) -> str | None:
    """Return why a system's members cannot be changed as in chapter 4 of the thesis, or None."""
    if not isinstance(adapter, Members):
        return "the adapter cannot change members (capability Members)"
    if not traits_of(adapter).changes_voters:
        return "the adapter does not declare that a membership change is an entry of the log (trait changes_voters)"
    return None


def lacks_learners(adapter: object) -> str | None:
    """Return why a system has no members without a vote, or None."""
    if not isinstance(adapter, Learners):
        return "the adapter cannot add learners (capability Learners)"
    return lacks_members(adapter)


def lacks_transfer(adapter: object) -> str | None:
    """Return why a system's leadership cannot be transferred as in section 3.10, or None."""
    if not isinstance(adapter, MoveLeader):
        return "the adapter cannot transfer the leadership (capability MoveLeader)"
    if not traits_of(adapter).timeout_now:
        return "the adapter does not declare that a transfer uses TimeoutNow (trait timeout_now)"
    return None
