"""The keywords of the rule language for conditions and actions on Raft messages, one row per keyword.

n1->n2 MsgVoteResp drop
*->n3 MsgApp drop every 5
MsgHeartbeat delay 300ms
n1->n2 MsgApp key has "user/" and term > 3 hold
n1->n2 forge MsgTimeoutNow
MsgHeartbeatResp context = 7 replay when leader changes
"""

from __future__ import annotations

from typing import Any

from raftmon.monitor.raft.filters.parser import ANY_MESSAGE
from raftmon.monitor.raft.message import KINDS, PAPER_NAMES, kinds_named
from raftmon.monitor.rules.actions.kinds import Action, Forge, Hold, Replay
from raftmon.monitor.rules.conditions import Match
from raftmon.monitor.rules.conditions.messages import (
    AnyMessage,
    KindIs,
    Number,
    TextField,
)
from raftmon.monitor.rules.language.cursor import MODIFIERS, Cursor, RuleWord, constant, did_you_mean, literal, number


def _write_number(condition: Number) -> str:
    if condition == Number("reject", "=", 1):
        return "reject = true"
    return f"{condition.field} {condition.operator} {number(condition.value)}"


def _write_text(condition: TextField) -> str:
    values = [literal(value) if isinstance(value, bytes) else str(value) for value in condition.values]
    if len(values) > 1:
        return f"{condition.field} in ({', '.join(values)})"
    operator = "has" if condition.operator == "~" else condition.operator
    return f"{condition.field} {operator} {values[0]}"


def _parse_forge(cursor: Cursor, _word: str) -> Action:
    """Parse what follows ``forge``: a kind and its fields, such as ``MsgVoteResp term 9 reject``."""
    token = cursor.expect("name", "a message kind such as MsgTimeoutNow")
    named = [kind for kind in kinds_named(token.text) if kind in KINDS]
    if not named:
        cursor.fail(f"there is no message kind {token.text!r}{did_you_mean(token.text, (*KINDS, *PAPER_NAMES))}", token)

    fields: dict[str, Any] = {}
    while cursor.at("term", "index", "log_term", "commit", "reject"):
        name = cursor.take().text
        fields[name] = True if name == "reject" else cursor.whole(f"a number for {name}", 0, 2**62)
    return Forge(named[0], **fields)


def _write_forge(forge: Forge) -> str:
    numbers = [f"{name} {getattr(forge, name)}" for name in ("term", "index", "log_term", "commit")]
    shown = [text for text in numbers if not text.endswith(" 0")]
    return " ".join([f"forge {forge.kind}", *shown, *(["reject"] if forge.reject else [])])


def _parse_replay(cursor: Cursor, _word: str) -> Action:
    """Parse what follows ``replay``: ``[last 5] when TRIGGER``."""
    options = {"last": cursor.whole("a number of messages", 1, 10_000)} if cursor.accept("last") else {}
    cursor.expect_text("when")
    # The trigger is kept as text. It ends at the first modifier.
    start = cursor.here.column
    while cursor.here.kind != "end" and not cursor.at("@", *MODIFIERS) and not cursor.at_number("%"):
        cursor.take()
    return Replay(cursor.line[start : cursor.here.column].strip(), **options)


def _write_replay(replay: Replay) -> str:
    last = "" if replay.last == Replay("x").last else f"last {replay.last} "
    return f"replay {last}when {replay.when}"


_NUMBERS = ("term", "log_term", "index", "entries", "commit", "first_index", "last_index", "snapshot")

MESSAGE_CONDITIONS: tuple[RuleWord[Match], ...] = (
    constant(ANY_MESSAGE, AnyMessage, "every Raft message, whatever its kind"),
    RuleWord(
        "MsgApp, MsgVote, MsgHeartbeat, …",
        "messages of this kind; also AppendEntries, RequestVote, …",
        Cursor.parse_as_filter,
        {KindIs: lambda x: x.kind},
        words=tuple(KINDS),
    ),
    RuleWord(
        "kind ~ Vote, from = n1, to in (n2, n3)",
        "kinds and links as comparisons",
        Cursor.parse_as_filter,
        {},
        words=("kind", "from", "to"),
    ),
    RuleWord(
        "term > 3, index between 10 and 20",
        f"messages whose field matches the comparison ({', '.join(_NUMBERS)})",
        Cursor.parse_as_filter,
        {Number: _write_number},
        words=_NUMBERS,
    ),
    RuleWord(
        "reject, not reject, hint < 100",
        "refused or granted votes and appends; the hint of a refused append",
        Cursor.parse_as_filter,
        {},
        words=("hint",),  # reject is also an action, so the parser decides by its position
    ),
    RuleWord(
        'key has "user/", key = k1, value = 23',
        "messages with such an entry; also request and detail",
        Cursor.parse_as_filter,
        {TextField: _write_text},
        words=("key", "value", "request", "detail"),
    ),
    RuleWord(
        "op = lease_revoke",
        "messages with such an entry (put, txn, lease_grant, conf_change, noop, …)",
        Cursor.parse_as_filter,
        {},
    ),
    RuleWord(
        'group has "S-R3F", channel = pipeline, system = etcd',
        "by the Raft group (nats-server has one per stream), the kind of connection, the codec",
        Cursor.parse_as_filter,
        {},
        words=("group", "channel", "system"),
    ),
    RuleWord(
        'context = "0x00a1", context = 7',
        "messages with this context: text, bytes as `raftmon messages` prints them, or an 8-byte number",
        Cursor.parse_as_filter,
        {},
    ),
)
MESSAGE_ACTIONS: tuple[RuleWord[Action], ...] = (
    constant("hold", Hold, "keeps messages back until they are released or the rule is removed"),
    RuleWord(
        "forge MsgTimeoutNow [term 9] [index 4] [reject] …",
        "sends a forged message, once per link",
        _parse_forge,
        {Forge: _write_forge},
    ),
    RuleWord(
        "replay [last 1] when leader changes",
        "lets messages pass and delivers them again each time the trigger fires",
        _parse_replay,
        {Replay: _write_replay},
    ),
)
