"""Descriptions of what a rule can do to a packet or message. They are frozen; ``effects`` carries them out.

A ``terminal`` action ends the evaluation of a packet's rules. All others add to the decisions of earlier rules.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from math import isfinite
from typing import Any, ClassVar, Literal

from raftmon.setup.errors import InputError
from raftmon.setup.util.mechanisms import Mechanism, Peers, check_peers

MAX_MS = 3_600_000  # an hour


def check_number(what: str, value: float, least: float, most: float, *, whole: bool = False) -> None:
    """Raise InputError unless ``value`` is a number between the bounds, and an integer if ``whole``."""
    has_type = isinstance(value, int if whole else int | float) and not isinstance(value, bool)
    if not has_type or not isfinite(value) or not least <= value <= most:
        kind = "a whole number" if whole else "a number"
        raise InputError(f"{what} is {kind} from {least:g} to {most:g}, not {value!r}")


def check_truth(what: str, value: bool) -> None:
    """Raise InputError unless ``value`` is true or false."""
    if value is not True and value is not False:
        raise InputError(f"{what} is true or false, not {value!r}")


Distribution = Literal["uniform", "normal", "pareto"]


@dataclass(frozen=True, slots=True)
class Action:
    """The type of what a rule returns. ``stage`` is what the action applies to, packets or messages."""

    stage: ClassVar[Literal["packet", "message"]] = "packet"
    terminal: ClassVar[bool] = False
    parsable: ClassVar[bool] = True  # whether it can be written as a line of text
    mechanism: ClassVar[Mechanism | None] = None  # None if it may have any effect
    once: ClassVar[bool] = False  # whether a rule acts only once if it gives no count


@dataclass(frozen=True, slots=True)
class Accept(Action):
    """Accept the packet, and skip all later rules."""

    terminal: ClassVar[bool] = True


@dataclass(frozen=True, slots=True)
class Drop(Action):
    """Drop the packet."""

    mechanism: ClassVar[Mechanism] = Mechanism.LOSS
    terminal: ClassVar[bool] = True


@dataclass(frozen=True, slots=True)
class Reject(Action):
    """Drop the packet. Send a TCP reset to both ends, or an ICMP "unreachable" to the sender of any other packet."""

    mechanism: ClassVar[Mechanism] = Mechanism.REJECT
    terminal: ClassVar[bool] = True


@dataclass(frozen=True, slots=True)
class Delay(Action):
    """Delay the packet by ``ms`` ± ``jitter_ms`` milliseconds.

    ``uniform``: anywhere in ms ± jitter. ``normal``: the jitter is one standard deviation. ``pareto``: at least ms -
    jitter, with mean ms and a heavy tail (shape 3). A delay is never negative. Packets of one connection stay in order
    unless ``keep_order`` is false. ``correlation`` (0 to 1) is how much each delay depends on the previous delay, as in
    netem.
    """

    mechanism: ClassVar[Mechanism] = Mechanism.DELAY
    ms: float
    jitter_ms: float = 0.0
    distribution: Distribution = "uniform"
    keep_order: bool = True
    correlation: float = 0.0

    def __post_init__(self) -> None:
        check_number("a delay's correlation", self.correlation, 0, 1)
        check_number("a delay in ms", self.ms, 0, MAX_MS)
        check_number("a jitter in ms", self.jitter_ms, 0, MAX_MS)
        check_truth("keep_order of a delay", self.keep_order)
        if self.distribution not in ("uniform", "normal", "pareto"):
            raise InputError(f"a delay's distribution is uniform, normal or pareto, not {self.distribution!r}")


@dataclass(frozen=True, slots=True)
class Loss(Action):
    """Drop each packet with ``probability``, independently."""

    mechanism: ClassVar[Mechanism] = Mechanism.LOSS
    probability: float

    def __post_init__(self) -> None:
        check_number("a loss probability", self.probability, 0, 1)


@dataclass(frozen=True, slots=True)
class LossBursts(Action):
    """Gilbert-Elliott loss (Gilbert 1960, Elliott 1963): a good and a bad state, with one step per packet.

    ``enter`` and ``leave`` are the probabilities of entering and leaving the bad state. ``bad`` and ``good`` are the
    loss probabilities in each state.
    """

    mechanism: ClassVar[Mechanism] = Mechanism.LOSS
    enter: float
    leave: float
    bad: float = 1.0
    good: float = 0.0

    def __post_init__(self) -> None:
        for name in ("enter", "leave", "bad", "good"):
            check_number(f"{name!r} of loss bursts", getattr(self, name), 0, 1)


@dataclass(frozen=True, slots=True)
class Duplicate(Action):
    """Send ``copies`` additional copies, each ``gap_ms`` after the previous one."""

    mechanism: ClassVar[Mechanism] = Mechanism.DUPLICATE
    copies: int = 1
    gap_ms: float = 0.0

    def __post_init__(self) -> None:
        check_number("the number of copies", self.copies, 1, 100, whole=True)
        check_number("the gap between copies in ms", self.gap_ms, 0, MAX_MS)


@dataclass(frozen=True, slots=True)
class Reorder(Action):
    """Hold the packet for ``ms`` milliseconds, so that later packets overtake it."""

    mechanism: ClassVar[Mechanism] = Mechanism.DELAY
    ms: float

    def __post_init__(self) -> None:
        check_number("the time to hold a packet back in ms", self.ms, 0, MAX_MS)


@dataclass(frozen=True, slots=True)
class Corrupt(Action):
    """Flip ``bits`` random bits.

    Without ``repair``, the checksum becomes wrong, and the receiver's kernel drops the packet. With ``repair``, only
    payload bits are flipped, so the receiving program gets the damaged data. Packets without payload then pass
    unchanged.
    """

    bits: int = 1
    repair: bool = False

    def __post_init__(self) -> None:
        check_number("the number of bits to flip", self.bits, 1, 1000, whole=True)
        check_truth("repair of corrupt", self.repair)


@dataclass(frozen=True, slots=True)
class Rate(Action):
    """Limit each link to ``kbit_s``, with a token bucket of ``burst_bytes``.

    With ``shared``, all links of the rule have one bucket, like the links of a node behind its network card. If your
    function returns rates with different arguments, each has its own buckets. Packets above the rate wait. If more than
    ``queue_bytes`` would wait, the packet is dropped (tail drop).
    """

    mechanism: ClassVar[Mechanism] = Mechanism.RATE
    kbit_s: float
    queue_bytes: int = 65536
    burst_bytes: int = 3000
    shared: bool = False

    def __post_init__(self) -> None:
        check_truth("shared of a rate", self.shared)
        check_number("a rate in kbit/s", self.kbit_s, 0.001, 1e9)
        check_number("a rate's queue in bytes", self.queue_bytes, 0, 1 << 26, whole=True)
        check_number("a rate's burst in bytes", self.burst_bytes, 1, 1 << 26, whole=True)


@dataclass(frozen=True, slots=True)
class Replace(Action):
    """Replace every occurrence of ``find`` in the payload with ``put``. Lengths and checksums are updated."""

    find: bytes
    put: bytes

    def __post_init__(self) -> None:
        if not self.find:
            raise InputError("there is nothing to look for: rewrite takes the bytes to replace, which cannot be empty")


@dataclass(frozen=True, slots=True)
class Rewrite(Action):
    """Replace the payload with ``function(payload)``, unless that is None. Lengths and checksums are updated."""

    function: Callable[[bytes], bytes | None]
    parsable: ClassVar[bool] = False


@dataclass(frozen=True, slots=True)
class Payload(Action):
    """Replace the packet's payload with ``payload``. Lengths and checksums are updated. For use from Python."""

    payload: bytes
    parsable: ClassVar[bool] = False


@dataclass(frozen=True, slots=True)
class Mirror(Action):
    """Record the packet. Later rules still apply: ``unrecorded`` overrides this, and ``drop`` drops the packet."""


@dataclass(frozen=True, slots=True)
class Unrecorded(Action):
    """Do not record the packet. Later rules still apply: ``mirror`` overrides this."""


@dataclass(frozen=True, slots=True)
class Call(Action):
    """Call ``function(view)``. It returns an action, several actions, a Verdict, or None to do nothing."""

    function: Callable[[Any], Any]
    parsable: ClassVar[bool] = False


@dataclass(frozen=True, slots=True)
class Hold(Action):
    """Hold messages until the rule is removed, then deliver them in order."""

    mechanism: ClassVar[Mechanism] = Mechanism.MESSAGES
    stage: ClassVar[Literal["packet", "message"]] = "message"
    terminal: ClassVar[bool] = True


@dataclass(frozen=True, slots=True)
class Release(Action):
    """Deliver the oldest ``count`` messages that the same rule holds on any link (None: all). For use from Python."""

    stage: ClassVar[Literal["packet", "message"]] = "message"
    parsable: ClassVar[bool] = False
    count: int | None = None

    def __post_init__(self) -> None:
        if self.count is not None:
            check_number("the number of messages to release", self.count, 1, 1 << 31, whole=True)


@dataclass(frozen=True, slots=True)
class Forge(Action):
    """Send one message of this kind on each link of the rule, once, when the rule takes effect.

    ``term``, ``index``, ``log_term`` and ``commit`` are 0 unless given.
    """

    stage: ClassVar[Literal["packet", "message"]] = "message"
    kind: str
    term: int = 0
    index: int = 0
    log_term: int = 0
    commit: int = 0
    reject: bool = False


REWRITTEN_NUMBERS = ("term", "log_term", "index", "commit", "reject_hint")
REWRITTEN_BYTES = ("context", "key", "value")
REWRITTEN_FIELDS = (*REWRITTEN_NUMBERS, "reject", *REWRITTEN_BYTES)
MAX_FIELD_NUMBER = 2**62


@dataclass(frozen=True, slots=True)
class RewriteMessage(Action):
    """Change fields of a message in its stream, and skip all later rules. Create it with ``of``.

    ``changes`` are (field, new value). ``key`` and ``value`` are those of the writes in the message's entries.
    """

    stage: ClassVar[Literal["packet", "message"]] = "message"
    terminal: ClassVar[bool] = True
    changes: tuple[tuple[str, int | bytes], ...]

    @classmethod
    def of(cls, **fields: object) -> RewriteMessage:
        """Return the action that sets these fields. Text becomes UTF-8. Raises InputError for a bad field or value."""
        if not fields:
            raise InputError(f"rewrite needs a field to change: {', '.join(REWRITTEN_FIELDS)}")
        return cls(tuple((name, _check_field(name, value)) for name, value in fields.items()))


def _check_field(name: str, value: object) -> int | bytes:
    """Return the new value of a message's field, with text as bytes. Raises InputError if either is invalid."""
    if name in REWRITTEN_NUMBERS:
        if isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= MAX_FIELD_NUMBER:
            return value
        raise InputError(f"rewrite: {name} must be an integer from 0 to 2^62, not {value!r}")

    if name in REWRITTEN_BYTES:
        if isinstance(value, str | bytes):
            return value.encode() if isinstance(value, str) else bytes(value)
        raise InputError(f"rewrite: {name} must be text or bytes, not {value!r}")

    if name != "reject":
        raise InputError(f"rewrite cannot change {name!r}; the fields are {', '.join(REWRITTEN_FIELDS)}")
    if not isinstance(value, bool):
        raise InputError(f"rewrite: reject must be True or False, not {value!r}")
    return value


@dataclass(frozen=True, slots=True)
class Kill(Action):
    """Send SIGKILL to a node (or ``source`` or ``target`` of the link) immediately. The matched packet passes.

    The node's packets are dropped until its process has ended. Then its peers' connections are reset. If ``peers`` is
    ``silence``, they learn nothing, as if the host had failed. If it is ``resets``, no packet is dropped, so they also
    get all that the node had written.
    """

    mechanism: ClassVar[Mechanism] = Mechanism.KILL
    once: ClassVar[bool] = True
    node: str
    peers: Peers | None = None

    def __post_init__(self) -> None:
        if self.peers is not None:
            check_peers("kill", self.peers)


@dataclass(frozen=True, slots=True)
class Pause(Action):
    """Send SIGSTOP to a node immediately, and SIGCONT after ``ms`` (None: never). The matched packet passes."""

    mechanism: ClassVar[Mechanism] = Mechanism.PAUSE
    once: ClassVar[bool] = True
    node: str
    ms: float | None = None

    def __post_init__(self) -> None:
        if self.ms is not None:
            check_number("the length of a pause in ms", self.ms, 1, MAX_MS)


@dataclass(frozen=True, slots=True)
class Freeze(Pause):
    """Stop all nodes immediately, for ``raftmon step``, which resumes them as if no time had passed."""

    node: str = "all nodes"


@dataclass(frozen=True, slots=True)
class Replay(Action):
    """Accept messages, and deliver the newest ``last`` again each time the trigger ``when`` (as text) fires.

    Each ``when`` remembers its own messages. Triggers only see the links that rules cover.
    """

    stage: ClassVar[Literal["packet", "message"]] = "message"
    when: str
    last: int = 100

    def __post_init__(self) -> None:
        arguments: tuple[object, object] = self.when, self.last
        if not isinstance(arguments[0], str) or isinstance(arguments[1], list | tuple | os.PathLike):
            raise InputError(
                'this replay is the action, as in replay("leader changes"); to test rules without a cluster, write: '
                "from raftmon.testing import replay"
            )
        check_number("the number of messages to remember", self.last, 1, 10_000, whole=True)
        if not self.when.strip():
            raise InputError("replay needs a trigger: write replay when leader changes")


@dataclass(frozen=True, slots=True)
class MessageCall(Call):
    """Call ``function(view)`` for each message, a ``MessageView``. It returns an action, several, or None."""

    stage: ClassVar[Literal["packet", "message"]] = "message"
