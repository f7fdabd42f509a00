"""Derives from rules which messages they may match, and how much of these has to be read."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from raftmon.monitor.raft.fields import MESSAGE_FIELDS, expand_values
from raftmon.monitor.raft.message import ALL_KINDS, MessageHead
from raftmon.monitor.rules.actions.kinds import Forge, MessageCall, RewriteMessage
from raftmon.monitor.rules.conditions import AllOf, AnyOf, Match, Not
from raftmon.monitor.rules.conditions.messages import AnyMessage, KindIs, TextField, fields_read, head_test
from raftmon.monitor.rules.rule import Rule

KINDS_WITH_WRITES = frozenset({"MsgApp", "MsgProp"})
_KINDS = frozenset(ALL_KINDS)
_ANY_KEY = frozenset({b""})
FIRST_FIELDS = frozenset({"term", "log_term", "index"})


def kinds_matched(match: Match) -> frozenset[str]:
    """Return the kinds of messages for which a condition may hold."""
    return _kinds_resulting_in(True, match)


def kinds_read_whole(match: Match) -> frozenset[str]:
    """Return the kinds of messages of which a condition needs more than a first segment is sure to have."""
    if not fields_read(match) - FIRST_FIELDS:
        return frozenset()
    return kinds_matched(match) & KINDS_WITH_WRITES  # the others are small


def _kinds_resulting_in(result: bool, match: Match) -> frozenset[str]:
    """Return the kinds of messages for which a condition can evaluate to ``result``, given suitable other fields."""
    if isinstance(match, KindIs):
        return _KINDS & {match.kind} if result else _KINDS - {match.kind}
    if isinstance(match, Not):
        return _kinds_resulting_in(not result, match.part)
    if isinstance(match, AllOf | AnyOf):
        of_parts = [_kinds_resulting_in(result, part) for part in match.parts]
        # "and" is true, and "or" is false, only if all their parts are.
        needs_all_parts = isinstance(match, AllOf) == result
        return _KINDS.intersection(*of_parts) if needs_all_parts else frozenset().union(*of_parts)
    return _KINDS


class Beginning(NamedTuple):
    """The header of an incomplete message. The rest cannot change its kind, nor the ``final`` filter fields."""

    head: MessageHead
    final: frozenset[str]


def compile_exclusion(match: Match) -> Callable[[Beginning], bool] | None:
    """Return a test of whether a condition is false however a message goes on. None if it asks only for the kind."""
    return _compile_certainty(False, match) if fields_read(match) else None


def _compile_certainty(result: bool, match: Match) -> Callable[[Beginning], bool]:
    """Return a test of whether a condition is certain to evaluate to ``result``."""
    if isinstance(match, Not):
        return _compile_certainty(not result, match.part)
    if isinstance(match, AllOf | AnyOf):
        parts = [_compile_certainty(result, part) for part in match.parts]
        combine = all if isinstance(match, AllOf) == result else any
        return lambda beginning: combine(part(beginning) for part in parts)

    fields = fields_read(match)
    if not fields and not isinstance(match, KindIs | AnyMessage):
        return lambda _beginning: False
    test = head_test(match)
    return lambda beginning: fields <= beginning.final and test(beginning.head) == result


def _required_key_parts(match: Match) -> frozenset[bytes]:
    """Return byte strings of which a matching message has one in a key. The empty one stands for any message."""
    if isinstance(match, TextField) and match.field == "key" and match.operator in ("=", "~"):
        return frozenset(expand_values(MESSAGE_FIELDS["key"], match.values))
    if isinstance(match, AnyOf):
        return frozenset().union(*map(_required_key_parts, match.parts))
    if isinstance(match, AllOf):
        # All parts must hold, so the first one that restricts the key is enough.
        for part in match.parts:
            required = _required_key_parts(part)
            if b"" not in required:
                return required
    return _ANY_KEY


@dataclass(frozen=True, slots=True)
class RuleInterest:
    """The kinds of messages that the rules of a link need.

    - ``matched``: a rule may match them
    - ``complete``: none of their bytes may pass before the last one has arrived
    - ``always_complete``: the same, whatever their beginning shows
    - ``keyed``: a rule may match them only if they have one of ``key_parts`` in a key
    """

    matched: frozenset[str] = frozenset()
    complete: frozenset[str] = frozenset()
    keyed: frozenset[str] = frozenset()
    key_parts: frozenset[bytes] = frozenset()
    always_complete: frozenset[str] = frozenset()

    @classmethod
    def of(cls, rules: Iterable[Rule]) -> RuleInterest:
        """Return which kinds of messages these rules may match, and how much of each they need to read."""
        matched: set[str] = set()
        complete: set[str] = set()
        always_complete: set[str] = set()
        with_any_key: set[str] = set()
        key_parts: set[bytes] = set()
        for rule in rules:
            if rule.stage != "message" or isinstance(rule.action, Forge):
                continue
            kinds = kinds_matched(rule.match)
            matched |= kinds
            required = _required_key_parts(rule.match)
            if b"" in required:
                with_any_key |= kinds
            else:
                key_parts |= required

            if isinstance(rule.action, MessageCall | RewriteMessage):  # a user's function may rewrite, too
                complete |= kinds
                has_window = rule.after_ms or rule.for_ms is not None or rule.from_ms is not None
                if not fields_read(rule.match) and not has_window:
                    always_complete |= kinds
            else:
                complete |= kinds_read_whole(rule.match)
        return cls(
            frozenset(matched),
            frozenset(complete),
            frozenset(matched - with_any_key),
            frozenset(key_parts),
            frozenset(always_complete),
        )
