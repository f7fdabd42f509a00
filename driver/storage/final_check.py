"""The record of the final check: the evidence that each voter gave, after the last heal, that it works."""

from __future__ import annotations

import enum

from msgspec import Struct


class Evidence(enum.StrEnum):
    """How a voter itself has shown that it has the last write, or why it has not been asked to."""

    ACKNOWLEDGEMENT = "acknowledgement"
    LOCAL_READ = "local read"
    HASH = "hash"
    COMMIT_INDEX = "commit index"  # if the write was waived
    ONLY_VOTER = "only voter"
    NO_REPLICA = "no replica"
    UNAVAILABLE = "unavailable"  # the system has no way to show it


class Duty(enum.StrEnum):
    """What the final check requires of a voter."""

    SERVE = "serve"  # it reports that it is ready
    HOLD_WRITE = "hold the write"
    READ = "read"


class VoterCheck(Struct, frozen=True, omit_defaults=True):
    """What a running voter has shown. ``error`` is the last failure of a read through it."""

    unmet: tuple[Duty, ...] = ()
    evidence: Evidence | None = None
    refuses_reads: bool = False  # it is not meant to serve reads
    error: str = ""


class FinalCheck(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of the final check. It ends at once if no majority of the voters runs, and then has no ``voters``."""

    began_ns: int
    waited_s: float
    voters: dict[str, VoterCheck] = {}  # those that ran
    absent: list[str] = []  # the voters that did not run, or were declared gone
    non_voters: list[str] = []  # the former voters that the others report as removed, or as learners
    write_error: str = ""  # the last failure, if no write was committed
    has_read: bool = False  # whether a write was committed, and the voters were asked to read it
    waiver: str = ""  # why the server need not accept the write or the read
    was_recorder_late: bool = False  # so the last acknowledgements may be missing

    @property
    def has_quorum(self) -> bool:
        """Whether more than half of the voters served."""
        serving = sum(Duty.SERVE not in voter.unmet for voter in self.voters.values())
        return 2 * serving > len(self.voters) + len(self.absent)

    def list_failed(self) -> list[str]:
        """Return the running voters that have left a duty unmet."""
        return [node for node, voter in self.voters.items() if voter.unmet]

    @property
    def has_passed(self) -> bool:
        """Whether every voter ran, and showed all that was required of it."""
        return bool(self.voters) and not (self.absent or self.write_error or self.list_failed())
