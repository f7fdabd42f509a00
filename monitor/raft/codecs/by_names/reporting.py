"""Reports how messages were read, and doubts the properties that rely on what was not understood."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from raftmon.monitor.raft.codecs.by_names import advice, doubts, names
from raftmon.monitor.raft.codecs.by_names.names import RESPONSE, RoleFields, Vocabulary
from raftmon.monitor.raft.codecs.by_names.nesting import IDS_PER_TERM, RankedTerm
from raftmon.monitor.raft.inferences import RANKED_TERMS, Inferences, MessageType
from raftmon.setup.plugins.raft_wire import IGNORE

_MAX_CODES = 3  # of one field, in one piece of advice
_MAX_NAMES = 256


class Reporter:
    """Writes the ``inferences`` of one reader."""

    def __init__(self, vocabulary: Vocabulary, inferences: Inferences) -> None:
        self._vocabulary = vocabulary
        self._inferences = inferences
        self._adviser = advice.FieldAdviser(vocabulary)
        self._roles_seen: set[tuple[str, str]] = set()  # (kind or type of message, meaning of a field)
        self._rpcs_seen: set[str] = set()
        self._effective_rpcs: set[str] = set()  # the kinds of requests of which one must have been accepted
        self._unclear_values: dict[str, list[object]] = {}  # by the name of a field that states an outcome
        self.unread_words: dict[str, str] = {}  # the latest result that was a bare word, by the kind of its request

    def report_reading(
        self, rpc: str, type_name: str, transport: str, fields: RoleFields, outcome: bool | None
    ) -> None:
        """Report how a message was read, and doubt what an unknown field of it may change.

        ``outcome`` is whether its type accepts a request, or None if the type does not say.
        """
        self._rpcs_seen.add(rpc)
        self._inferences.withdraw(rpc)
        stated = "" if outcome is None else ("success" if outcome else "reject")
        self._inferences.add_type(MessageType(type_name or rpc, rpc, dict(fields.names), list(fields.unknown), stated))

        note = self._inferences.note
        note("transport", transport)
        if isinstance(fields.values.get("term"), RankedTerm):
            note(RANKED_TERMS, f"{IDS_PER_TERM} * term + node_id")
        if not rpc.endswith(RESPONSE):
            is_usual = not type_name or names.normalise(type_name) == names.normalise(rpc)
            note("messages", rpc if is_usual else f"{type_name} as {rpc}")
        for role, name in fields.names.items():
            if names.normalise(name) != names.normalise(role):
                note("fields", f"{name} as {role}")

        if rpc.startswith(names.SNAPSHOT):
            return  # its other fields are the state machine's data
        for name, value in fields.unknown.items():
            note("not used", name)
            if value and (affected := _find_affected(rpc, names.normalise(name), value)):
                remedy = self._adviser.propose(name, IGNORE, rpc, "its meaning, if it changes what the message means")
                self._inferences.doubt(affected, f"the field {name} of {rpc} is not understood", remedy)

    def report_unread(
        self, type_name: str, content: Mapping[str, Any], *, has_term: bool, likely_kind: str = ""
    ) -> None:
        """Report a message that was not read. With a term, it may be one of Raft, and properties are doubted."""
        self._inferences.add_type(MessageType(type_name or "a message", unused=list(content), has_term=has_term))
        if not has_term:
            return

        fields = self._vocabulary.assign("", content)
        has_list = any(isinstance(value, list) for value in content.values())
        if likely_kind:
            remedy = advice.name_kind(type_name, likely_kind)
        elif "term" in fields.names or not has_list:
            remedy = self._adviser.name_message(type_name, fields.unknown)
        else:
            remedy = advice.explain_batch(type_name)
        subject = f"the message {type_name}" if type_name else "a message"
        reason = f"{subject} with the fields {', '.join(content)} is not understood"
        rules = (*doubts.OF_UNKNOWN_MESSAGES, *(doubts.OF_LOGS if has_list else ()))
        self._inferences.note("not read", type_name or "a message")
        self._inferences.doubt(rules, reason, remedy, subject=("unread", type_name))

    def doubt_if_missing(
        self, rpc: str, fields: RoleFields, roles: Iterable[str], *, is_certain: bool, rules: Iterable[str] = ()
    ) -> None:
        """Doubt the properties that rely on missing fields. Unless ``is_certain``, those may be omitted zeros."""
        for role in roles:
            if not self._is_missing(rpc, role, fields):
                continue
            affected = rules or doubts.BY_ROLE[role]
            if not self._doubt_suspects(affected, rpc, role, fields, (rpc, role)) and is_certain:
                self._inferences.doubt(affected, f"{rpc} has no {role}", subject=(rpc, role))

    def doubt_if_flagless(self, rpc: str, type_name: str, role: str, fields: RoleFields) -> None:
        """Doubt properties until a response of this type has had its flag ``role``. The type may be the outcome."""
        subject = (type_name or rpc, role)
        rules = doubts.BY_ROLE[role]
        if not self._is_missing(*subject, fields) or self._doubt_suspects(rules, rpc, role, fields, subject):
            return

        # Until a request has had its effect, all responses may have been refusals that leave out a false flag.
        has_accepted = type_name and rpc.removesuffix(RESPONSE) in self._effective_rpcs
        remedy = advice.name_outcomes([type_name]) if has_accepted else ""
        self._inferences.widen_doubt(rules, f"{type_name or rpc} has no {role}", remedy, subject=subject)

    def _is_missing(self, message: str, role: str, fields: RoleFields) -> bool:
        """Whether no such message has had a field. If an earlier one had it, it is zero here."""
        if role in fields.names:
            if len(self._roles_seen) < _MAX_NAMES:
                self._roles_seen.add((message, role))
            self._inferences.withdraw((message, role))
            return False
        return (message, role) not in self._roles_seen

    def _doubt_suspects(
        self, rules: Iterable[str], rpc: str, role: str, fields: RoleFields, subject: tuple[str, str]
    ) -> bool:
        """Doubt properties if unknown fields could have a missing role, and return whether there are such fields."""
        suspects = advice.rank_suspects(fields.unknown, role)
        if suspects:
            reason = f"{rpc} has no field known as {role}, and {', '.join(suspects)} is not understood"
            self._inferences.doubt(rules, reason, self._adviser.offer(suspects, role, rpc), subject=subject)
        return bool(suspects)

    def doubt_flag(self, rpc: str, role: str, name: str, value: object) -> None:
        """Doubt properties because the field that states an outcome has an unknown value. Each field has one doubt."""
        if len(self._unclear_values) >= _MAX_NAMES:
            self._unclear_values.clear()
        values = self._unclear_values.setdefault(name, [])
        if value not in values and len(values) <= _MAX_CODES:
            values.append(value)

        shown = values[:_MAX_CODES]
        reason = f"the field {name} of {rpc} is {' or '.join(map(repr, shown))}, neither true nor false"
        is_index = type(value) is int and advice.is_like_index(name)
        remedy = advice.correct_flag(name) if is_index else advice.name_outcomes(shown)
        self._inferences.widen_doubt(doubts.BY_ROLE[role], reason, remedy, subject=("values", name))

    def doubt_unpaired(self, rpc: str, fields: RoleFields) -> None:
        """Doubt the properties of acknowledgements, because a response fits several appends."""
        reason = "a response to AppendEntries has no matchIndex and no id, and fits several requests"
        suspects = [name for name in advice.rank_suspects(fields.unknown, "matchIndex") if advice.is_like_index(name)]
        remedy = ""
        if suspects:
            role = "nextIndex" if "next" in names.normalise(suspects[0]) else "matchIndex"
            remedy = self._adviser.propose(suspects[0], role, rpc, "")
        self._inferences.doubt(doubts.OF_ACKS, reason, remedy)

    def doubt_if_unanswered(self, rpc: str, rules: Iterable[str]) -> None:
        """Doubt properties because requests have had their effect, and no response to any of them was recognised."""
        self._effective_rpcs.update(names.VOTES if rpc == names.VOTE else [rpc])
        response = rpc + RESPONSE
        if rpc in self._rpcs_seen and response not in self._rpcs_seen:
            remedy = f"a response needs a term and a flag; if it has a type, name that as {response} in messages"
            if rpc in self.unread_words:
                remedy = advice.name_outcomes([self.unread_words[rpc]])
            self._inferences.doubt(rules, f"no response to {rpc} was recognised", remedy, subject=response)


def _find_affected(rpc: str, name: str, value: object) -> tuple[str, ...]:
    """Return the properties that an unknown field may affect if it is set. Hints and ids affect none."""
    # A flag or a mode may turn a vote into a pre-vote, and an append into a snapshot.
    if rpc == names.VOTE and (value is True or name in ("phase", "mode", "stage") or name.endswith("type")):
        return doubts.OF_VOTES
    if rpc == names.APPEND and (value is True or "snapshot" in name or "included" in name):
        return doubts.OF_LOGS
    return ()
