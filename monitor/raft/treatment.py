"""What the monitor did to a packet or a message, as typed fields, and the only parser of packets' comments.

A comment has two parts. The first line is the monitor's, and lists its steps, such as ``drop MsgApp term 3 index 17``.
If a user's function returned a ``Verdict``, its comment follows on the next lines, and is never interpreted. A capture
stores the two parts as two comments of the packet.

A step on a message names its rule, as in ``by r1``, and ends with the message's position, as in ``at 2380>41234:77``.
Steps on the packet are followed by the names of their rules, as in ``delay 5.000 ms, duplicate x1, by rules r1+r2``.
The line may also report deliveries by the monitor, which have nothing to do with the packet.

Older recordings have a user's comment in place of the monitor's line. A step therefore counts only in the monitor's
exact words.
"""

from __future__ import annotations

import functools
import re
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import NamedTuple
from urllib.parse import quote, unquote

from raftmon.monitor.raft.message import StreamPosition

HELD = "held: a message goes on in the next segment"
"""The comment on the header of a snapshot that is rewritten, so that the recorder follows its stream until the end."""

HELD_HEADER = "held: the next segment completes a message's header"
"""The comment on a segment that is held until the next one, or a retransmission, arrives."""

BEHIND_GAP = "held: behind a gap"
"""The comment on a segment that waits until the missing bytes before it have arrived."""

WAITS_ITS_TURN = "waits its turn"
"""The comment on a packet that no rule delays, and that must not overtake a delayed one of its connection."""

SAME = "same edit as before"
"""The comment if an edit continues in another packet, or is repeated. It refers to no other message."""

STEPPING = "(stepping)"
"""The name in place of a rule's, if a frozen test or ``raftmon step`` holds a message."""

UNCHANGED = "accept"
"""The monitor's line for a user's verdict that lets the packet pass as it is."""


class RuleEffect(StrEnum):
    """What was done to a message, or to its packet. The column ``action`` has the first of them that applies."""

    DROP = "drop"
    HOLD = "hold"
    DELAY = "delay"
    REWRITE = "rewrite"
    DUPLICATE = "duplicate"
    FORGE = "forge"
    REPLAY = "replay"
    WAIT = "wait"  # behind a delayed or held message that it must not overtake
    DROP_PACKET = "drop packet"
    REWRITE_PACKET = "rewrite packet"
    INJECT_PACKET = "inject packet"
    DUPLICATE_PACKET = "duplicate packet"
    HOLD_PACKET = "hold packet"
    DELAY_PACKET = "delay packet"
    OTHER = "other"


class Fate(StrEnum):
    """What became of a message that did not pass at once."""

    LOST = "lost"
    LATE = "late"
    UNKNOWN = "unknown"


class Arrival(NamedTuple):
    """The fate of a message. If it is LATE, ``late_ns`` is the time until it arrived."""

    fate: Fate
    late_ns: int = 0


REMOVALS = frozenset({RuleEffect.DROP, RuleEffect.HOLD, RuleEffect.DELAY})
"""These take a message out of its stream. The monitor delivers a held or delayed one itself."""

MESSAGE_EFFECTS = frozenset(
    {*REMOVALS, RuleEffect.REWRITE, RuleEffect.DUPLICATE, RuleEffect.FORGE, RuleEffect.REPLAY, RuleEffect.WAIT}
)
"""The effects of message rules. All others are those on a whole packet."""

_INSERTIONS = frozenset({RuleEffect.REWRITE, RuleEffect.DUPLICATE, RuleEffect.FORGE, RuleEffect.REPLAY})
_MAX_STEPS_CHARS = 48 << 10  # a comment has 64 KiB, and may get reports of deliveries too
_RANK = {effect: rank for rank, effect in enumerate(RuleEffect)}
_POSITION = r"(?P<source_port>\d{1,5})>(?P<target_port>\d{1,5}):(?P<seq>\d{1,10})(?:\+(?P<number>\d{1,9}))?"
_BY_RULE = r"(?: by (?P<rule>\S{1,999}))?"
_FORGED = (
    r"forged (?P<kind>\w+) (?P<source>\S{1,99})->(?P<target>\S{1,99}) term (?P<term>\d{1,20})"
    r" log_term (?P<log_term>\d{1,20}) index (?P<index>\d{1,20}) commit (?P<commit>\d{1,20}) reject (?P<reject>[01])"
    rf"{_BY_RULE}"
)
_REPORT = re.compile(rf"monitor (?P<outcome>delivered|gave up) (?:{_POSITION}|{_FORGED}) (?P<us>\d{{1,15}}) us ago")
_EDIT = re.compile(
    r"(?P<text>(?P<effect>drop|delay|duplicate|hold|forge|rewrite|replay|wait) (?P<kind>\w+)"
    r" term (?P<term>\d{1,20}|\?) index (?P<index>\d{1,20}|\?)(?: \([^)]*\))?)(?: #(?P<ordinal>\d{1,9}))?"
    rf"{_BY_RULE}(?: at {_POSITION})?"
)
_PACKET_RULES = re.compile(r"by rules? (?P<rules>\S+)")
_PACKET_STEPS = {
    RuleEffect.DROP_PACKET: re.compile(r"drop|reject|loss|loss burst|rate: queue full"),
    # Older recordings do not say what a "user verdict" did, so it may have changed anything.
    RuleEffect.REWRITE_PACKET: re.compile(r"rewrite \d+ B to \d+ B|corrupt \d+ bits?|user verdict"),
    RuleEffect.INJECT_PACKET: re.compile(r"inject \d+ B"),
    RuleEffect.DUPLICATE_PACKET: re.compile(r"duplicate x\d+"),
    # Older recordings have "a message's header goes on" for both reasons.
    RuleEffect.HOLD_PACKET: re.compile(rf"held: a message(?:'s header)? goes on in the next segment|{HELD_HEADER}"),
    # See ``describe_delay``. Older recordings have "reorder, held 10 ms".
    RuleEffect.DELAY_PACKET: re.compile(
        rf"(?:delay|[\w-]+: held|held) (?P<ms>\d+(?:\.\d+)?(?:e\+\d+)?) ms|reorder|{WAITS_ITS_TURN}"
    ),
}
_HARMLESS_STEP = re.compile(rf"(?:mirror|kill|pause|freeze|spliced|release|send as|too many|{BEHIND_GAP})\b")
"""The monitor's other steps. They keep no data from the packet's receiver."""
_REWRITTEN_TERM = re.compile(r"rewrite \w+ term \S+ index \S+ \((?:[^)]*?; )??term \d+ -> (?P<term>\d{1,20})[;)]")
_EXPORTED_MESSAGES = re.compile(r"; Msg\w+ \S+->\S+ term .*")  # `raftmon export` appends them to a comment


class ForgedMessage(NamedTuple):
    """A message that the monitor wrote in the name of ``source``. Older recordings lack its ``rule``."""

    kind: str
    source: str
    target: str
    term: int
    log_term: int
    log_index: int
    commit: int
    reject: bool
    rule: str = ""

    def __str__(self) -> str:
        return (
            f"forged {self.kind} {self.source}->{self.target} term {self.term} log_term {self.log_term}"
            f" index {self.log_index} commit {self.commit} reject {self.reject:d}{name_rule(self.rule)}"
        )


class DeliveryReport(NamedTuple):
    """The end of a delivery by the monitor, ``ago_ns`` before the packet whose comment has the report."""

    message: StreamPosition | ForgedMessage
    has_arrived: bool
    ago_ns: int

    def __str__(self) -> str:
        outcome = "delivered" if self.has_arrived else "gave up"
        return f"monitor {outcome} {self.message} {self.ago_ns // 1000} us ago"


@dataclass(frozen=True, slots=True)
class TreatmentStep:
    """One thing that the monitor did. ``text`` is for display.

    The step of a message rule has its message's ``position``, ``kind``, ``term`` and ``index`` (None: not in its
    header). Older recordings have no position, but an ``ordinal`` among the equal messages of the packet.

    ``rule`` names the rule that acted, or several, joined by ``+``. Older recordings have it only for a rewrite.

    A step on the packet has no ``kind``. ``splices`` is whether a splicer changed the packet.
    ``delay_ms`` is the time for which the step delayed the packet. ``rejects`` is whether it answered with a reset.
    ``awaits_header`` is whether it held the packet only until a header was complete. ``is_of_rate`` is whether a rate
    limit delayed or dropped it.
    """

    effect: RuleEffect
    text: str
    kind: str = ""
    term: int | None = None
    index: int | None = None
    ordinal: int = 1
    delay_ms: float = 0.0
    rejects: bool = False
    awaits_header: bool = False
    position: StreamPosition | None = None
    splices: bool = False
    is_of_rate: bool = False
    rule: str = ""

    @property
    def is_custom(self) -> bool:
        """Whether a rule changed the packet in a way that has no effect of its own, such as its headers."""
        return self.effect is RuleEffect.OTHER and bool(self.rule) and not _HARMLESS_STEP.match(self.text)


@dataclass(frozen=True)
class Treatment:
    """What the monitor did to a packet or a message. ``user_comment`` is for display, and decides nothing.

    All messages of a slow link share one object, so what the recorder asks of each is cached.
    """

    steps: tuple[TreatmentStep, ...] = ()
    user_comment: str = ""
    reports: tuple[DeliveryReport, ...] = ()

    def has(self, effect: RuleEffect) -> bool:
        """Whether one of the steps has this effect."""
        return effect in self._effects

    @functools.cached_property
    def _effects(self) -> tuple[RuleEffect, ...]:
        return tuple(step.effect for step in self.steps)

    @property
    def may_lengthen_stream(self) -> bool:
        """Whether a receiver on the packet's connection may acknowledge more bytes than their sender wrote."""
        return any(step.splices or step.effect in _INSERTIONS or step.text == BEHIND_GAP for step in self.steps)

    @functools.cached_property
    def action(self) -> RuleEffect | None:
        """The effect that matters most, or None if nothing was done."""
        return min(self._effects, key=_RANK.__getitem__, default=None)

    @functools.cached_property
    def rules(self) -> str:
        """The names of the rules that acted, joined by ``+``, which no name contains."""
        return "+".join(dict.fromkeys(name for step in self.steps if step.rule for name in step.rule.split("+")))

    @property
    def delay_ms(self) -> float:
        """For how long packet rules and the topology delayed the packet after it was recorded."""
        return sum(step.delay_ms for step in self.steps)

    @functools.cached_property
    def text(self) -> str:
        """The steps as people read them. A user's comment replaces those on the packet."""
        if not self.user_comment:
            return ", ".join(step.text for step in self.steps)
        return ", ".join([*(step.text for step in self.steps if step.kind), self.user_comment])


def describe_delay(delay_ns: int, cause: str = "") -> str:
    """Return the step that delays a packet. ``cause`` is the keyword of an action other than ``delay``."""
    verb = f"{cause}: held" if cause else "delay"
    return f"{verb} {delay_ns / 1e6:.3f} ms"


def name_rule(rule: str) -> str:
    """Return the words by which a step names its rule, if it has one. A comma or a space would end the name."""
    return f" by {quote(rule, safe=':', errors='replace')}" if rule else ""


def name_packet_rules(steps: str, rules: str) -> str:
    """Return steps on a packet, followed by the names of their ``rules``, which are joined by ``+``."""
    return f"{steps}, {_write_packet_rules(rules)}" if steps and rules else steps


@functools.lru_cache(maxsize=1024)
def _write_packet_rules(rules: str) -> str:
    return f"by rule{'s' if '+' in rules else ''} {quote(rules, safe='+:', errors='replace')}"


def has_too_many_steps(comment: str) -> bool:
    """Whether the monitor's line of a comment may not fit into the recording."""
    return len(comment) > _MAX_STEPS_CHARS and "\n" not in comment[:_MAX_STEPS_CHARS]


def join_comment(steps: str, user_comment: str) -> str:
    """Return the comment to record for a user's verdict. ``steps`` are the monitor's words for what it does."""
    return f"{steps or UNCHANGED}\n{user_comment}"


def remove_user_comment(comment: str) -> str:
    """Return only the monitor's line of a packet's comment."""
    return comment.partition("\n")[0]


@functools.lru_cache(maxsize=1024)
def parse_treatment(comment: str) -> Treatment:
    """Return what a packet's comment, or the column ``verdict`` of an older database, says that the monitor did."""
    monitors_line, _, user_comment = comment.partition("\n")
    steps: list[TreatmentStep] = []
    reports = []
    for part in monitors_line.split(", "):
        if report := _REPORT.match(part):
            reports.append(_parse_report(report))
        elif named := _PACKET_RULES.fullmatch(_EXPORTED_MESSAGES.sub("", part)):
            steps = [step if step.kind or step.rule else replace(step, rule=unquote(named["rules"])) for step in steps]
        elif part not in ("", SAME, UNCHANGED):
            steps.append(_parse_step(part))
    return Treatment(tuple(steps), user_comment, tuple(reports))


def find_rewritten_term(steps: str) -> int | None:
    """Return the term that a rule gave a message, from the column ``verdict``. None if its term was not changed."""
    rewrite = _REWRITTEN_TERM.search(steps)
    return None if rewrite is None else int(rewrite["term"])


def _parse_position(match: re.Match[str]) -> StreamPosition | None:
    if match["seq"] is None:
        return None
    return StreamPosition(*(int(match[name] or 0) for name in StreamPosition._fields))


def _parse_report(match: re.Match[str]) -> DeliveryReport:
    message: StreamPosition | ForgedMessage | None = _parse_position(match)
    if message is None:
        kind, source, target = match.group("kind", "source", "target")
        term, log_term, index, commit = map(int, match.group("term", "log_term", "index", "commit"))
        rule = unquote(match["rule"] or "")
        message = ForgedMessage(kind, source, target, term, log_term, index, commit, match["reject"] == "1", rule)
    return DeliveryReport(message, match["outcome"] == "delivered", int(match["us"]) * 1000)


def _parse_step(part: str) -> TreatmentStep:
    words = _EXPORTED_MESSAGES.sub("", part)
    if edit := _EDIT.fullmatch(words):
        term = None if edit["term"] == "?" else int(edit["term"])
        index = None if edit["index"] == "?" else int(edit["index"])
        ordinal = int(edit["ordinal"] or 1)
        position = _parse_position(edit)
        rule = unquote(edit["rule"] or "")
        return TreatmentStep(
            RuleEffect(edit["effect"]), edit["text"], edit["kind"], term, index, ordinal, position=position, rule=rule
        )

    for effect, pattern in _PACKET_STEPS.items():
        if step := pattern.fullmatch(words):
            return TreatmentStep(
                effect,
                part,
                delay_ms=float(step.groupdict().get("ms") or 0),
                rejects=words == "reject",
                awaits_header=words == HELD_HEADER,
                is_of_rate=words.startswith("rate: "),
            )
    return TreatmentStep(RuleEffect.OTHER, part, splices=words == "spliced")
