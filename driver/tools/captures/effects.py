"""The terms in which the reader of a protocol reports what a request did, or may have done."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum, auto
from typing import Any, NamedTuple

from raftmon.driver.histories.history import NEVER

F_NAMES = ["read", "write", "cas", "delete", "exists"]
READ, WRITE, CAS, DELETE, EXISTS = range(5)
OK, FAIL, INFO = range(3)  # as in ``histories.model.OUTCOMES``

# Keys consist of the characters 0 to 255, so none contains one of these two.
FIELD = "\u0100"
"""Separates a key from the name of one of its fields."""
AFTER_ALL_KEYS = "\u0101"

Reach = str | tuple[str, str]
"""One key with its fields, or the keys from a first one up to a last one, which is not included."""
ALL_KEYS = ("", AFTER_ALL_KEYS)


def key_of(raw: bytes) -> str:
    """Return a key with one character per byte, so that keys compare and sort as their bytes do."""
    return raw.decode("latin-1")


def keys_under(prefix: str) -> Reach:
    """Return the range of all keys that begin with ``prefix``."""
    return prefix, prefix + AFTER_ALL_KEYS


class Proof(IntEnum):
    """What a successful operation proves about its key besides the value."""

    VALUE = 0
    NO_EARLIER_EXPIRY = 1
    """No expiry that an earlier request set still applies."""
    MAYBE_OTHER_TYPE = 2
    """The key was read as absent, but it may hold data of a type that the request does not return."""


class ObservedEffect(NamedTuple):
    """An operation on one key, as a request and its response show it.

    ``value`` is that of ``raftmon.driver.histories.operation``, and [expected, new] for a cas. ``found`` is whether the
    key existed, if the response contains only that. ``version`` orders the values of a key (0: unknown). The response
    to a read with ``may_be_late`` may be old, as documented by the system. One that ``follows_sync`` is fresh except
    in rare cases, which the system documents too.
    """

    f: int
    key: str
    value: Any = None
    found: bool | None = None
    version: int = 0
    may_be_late: bool = False
    proof: Proof = Proof.VALUE
    follows_sync: bool = False


class Impact(IntEnum):
    """What a request did to the keys in its reach."""

    UNKNOWN = auto()
    """It may have written or removed them, or given them an expiry."""
    RENUMBERS = auto()
    """As UNKNOWN, and their versions may have gone back."""
    REMOVES = auto()
    MAY_REMOVE = auto()
    MAY_CREATE = auto()
    """It may have created them with data that no checked read returns."""
    EXPIRES = auto()
    """The server may remove them later."""
    LISTS = auto()
    """It returned all of them that exist."""


UNKNOWN_IMPACTS = (Impact.UNKNOWN, Impact.RENUMBERS)


class BroadEffect(NamedTuple):
    """An effect that is not one known operation on one key.

    ``after_ns`` is the least time from the request to an expiry. ``listed`` are the keys that a listing returned.
    ``all_spaces`` extends the reach beyond the client's own database. With ``is_lasting``, the effect may also come at
    any time after the response.
    """

    impact: Impact
    reach: Reach
    after_ns: int = 0
    listed: frozenset[str] = frozenset()
    all_spaces: bool = False
    is_lasting: bool = False


Effect = ObservedEffect | BroadEffect


@dataclass(slots=True, eq=False)
class TimedEffect:
    """A broad effect with the times and the name of its request. ``end_ns`` is NEVER while there is no response."""

    client: int
    effect: BroadEffect
    call_ns: int
    end_ns: int = NEVER
    request: str = ""

    @property
    def names_no_key(self) -> bool:
        """Whether the effect is unknown, and reaches all keys only because nothing limits it."""
        return self.effect.impact in UNKNOWN_IMPACTS and self.effect.reach == ALL_KEYS


class OperationRow(NamedTuple):
    """An operation on one key with the times of its request."""

    process: int
    f: int
    key: str
    value: Any
    call_ns: int
    end_ns: int
    outcome: int
    extra: dict[str, Any] | None = None  # operations may share it
    proof: Proof = Proof.VALUE

    @property
    def value_before(self) -> Any:
        """The value that a read returned, or that a cas expected."""
        return self.value[0] if self.f == CAS else self.value

    @property
    def value_after(self) -> Any:
        """The key's value after a read, write, cas or delete."""
        return self.value[1] if self.f == CAS else self.value

    @property
    def latest_ns(self) -> int:
        """The latest time at which the operation may take effect."""
        return NEVER if self.outcome == INFO else self.end_ns
