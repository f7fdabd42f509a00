"""Turns named fields into Raft messages, whatever their transport. It pairs responses with their requests."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.monitor.raft.codecs.by_names import advice, doubts, names, outcomes
from raftmon.monitor.raft.codecs.by_names.clues import list_clues
from raftmon.monitor.raft.codecs.by_names.entries import EntryReader, encode_entry
from raftmon.monitor.raft.codecs.by_names.log_ends import ReportedLogEnds
from raftmon.monitor.raft.codecs.by_names.names import RESPONSE, VOTES, RoleFields, Vocabulary
from raftmon.monitor.raft.codecs.by_names.numbering import Numbering
from raftmon.monitor.raft.codecs.by_names.pairing import Candidates, Envelope, OpenRequests, PendingRequest
from raftmon.monitor.raft.codecs.by_names.reporting import Reporter
from raftmon.monitor.raft.group_finder import OWN_FIELD, GroupFinder
from raftmon.monitor.raft.inferences import PARTIAL_ACKS, Inferences, MessageType
from raftmon.monitor.raft.message import APPEND_END, Entry
from raftmon.setup.plugins.raft_wire import IGNORE, WireSettings

__all__ = ["Envelope", "NamedReader", "ParsedMessage"]

_MAX_KNOWN_ENTRIES = 10_000
_MAY_BE_LOG_END = re.compile(r"(last|stored|durable|persisted|synced)+(log|entry)?(index|idx)?")
_MAY_BE_NEXT_INDEX = re.compile(r"next(log|entry)?(index|idx)?")
_REQUEST_ENDING = re.compile(r"(request|req|args)$")
_RESPONSE_ENDING = re.compile(r"(response|resp|reply|result)$")
_MAX_WORD = 40
_OWN_ROLES = {"lastLogTerm", "prevLogTerm", "entries", "leaderCommit"}
"""The fields of requests that responses do not have."""


@dataclass(slots=True)
class ParsedMessage:
    """The kind of a message, its fields for ``made_message``, and the ``clues`` to its Raft group."""

    kind: str
    fields: dict[str, Any] = field(default_factory=dict)
    clues: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class _Message:
    """A message without its envelopes. ``common`` has the fields that every kind has.

    ``labels`` are all texts that may name its kind, and ``label`` is the one that does, or empty. ``wrapper`` is
    the only key of its body if that may be its type, or empty. ``clues`` may name its Raft group.
    """

    envelope: Envelope
    content: Mapping[str, Any]
    common: RoleFields
    labels: list[str]
    label: str
    wrapper: str
    clues: dict[str, str]

    @property
    def type_name(self) -> str:
        """The name under which the user knows its type, or an empty text."""
        stated = self.common.values.get("type")
        return names.last_part(self.label or (self.wrapper or self.envelope.label if stated is None else str(stated)))


class NamedReader:
    """Reads the messages of one cluster, and reports to ``inferences`` what it inferred and what it doubts."""

    def __init__(self, settings: WireSettings, inferences: Inferences, groups: GroupFinder | None = None) -> None:
        self._groups = groups or GroupFinder(settings.group, inferences)
        self._vocabulary = Vocabulary(settings)
        self._numbering = Numbering(settings.first_index)
        self._entries = EntryReader()
        self._inferences = inferences
        self._reporter = Reporter(self._vocabulary, inferences)
        self._requests = OpenRequests()
        self._first_types: dict[str, str] = {}  # by the kind of request
        self._known_entries: dict[int, tuple[object, Entry]] = {}  # by index, with the content as it was sent
        self._entry_offset: int | None = None  # between the index in an entry and its position in the log
        self._request = ("", ("", ""), 0)  # the kind, the ends and the term of the one that is being read
        self._log_end_fields: set[str] = set()  # fields of responses that have equalled the end of their append
        self._log_ends = ReportedLogEnds()
        self._responds_separately = False  # whether a response came as a call of its own
        self._has_termless_results = False  # whether a call's result without a term was taken as a response

    def read(self, envelope: Envelope, body: object) -> ParsedMessage | None:
        """Return a message's reading, or None if it is not one of Raft. Raises ValueError for a wrong value."""
        if envelope.answers:
            body = self._open_result(envelope, body)
        elif isinstance(body, list):  # a tuple of arguments
            body = {str(place): part for place, part in enumerate(body) if isinstance(part, dict)}
            if self._is_batch(envelope, body):
                self._reporter.report_unread(names.last_part(envelope.label), {"a list": [body]}, has_term=True)
                return None
        if not isinstance(body, dict):
            return None

        message = self._open(envelope, body)
        common = message.common
        if "term" not in common.names and (message.content.get("error") or "error" in message.labels):
            return None  # an error of the transport, not a response of Raft
        if not message.label and (kind := names.find_side_kind(message.labels)):
            self._inferences.add_type(MessageType(message.type_name, kind, dict(common.names)))
            return ParsedMessage(kind, {"term": common.number("term")}, message.clues)

        rpc = self._vocabulary.recognise(message.label, message.content, message.labels)
        if not message.label and (asked := self._find_namesake(message.type_name)):
            rpc = asked + RESPONSE
        if rpc == IGNORE:
            self._inferences.add_type(MessageType(message.type_name, IGNORE))
            return None
        # The result of a call has no label, so its request decides its kind.
        is_call_result = envelope.answers and (not message.labels or (rpc is None and "type" not in common.names))
        if rpc is not None and not rpc.endswith(RESPONSE) and not is_call_result:
            return self._read_request(rpc, message)

        if rpc is not None and not is_call_result:
            return self._read_named_response(rpc.removesuffix(RESPONSE), message)
        candidates = self._requests.find(None, envelope, common, self._find_own_group(message))
        if candidates.requests:
            return self._read_response(candidates.requests[0].rpc, message, candidates)
        if envelope.answers and not body:
            return None  # a receipt
        # The result of a call that is not one of Raft is not reported.
        if not envelope.answers or "type" in common.names or self._requests.find_latest(envelope.call):
            self._report_unread(message, body)
        return None

    def _find_namesake(self, type_name: str) -> str | None:
        """Return the kind of the request ``Poll`` or ``PollRequest`` for the type ``PollResponse``, or None."""
        stem, count = _RESPONSE_ENDING.subn("", names.normalise(type_name))
        stems = ((_REQUEST_ENDING.sub("", names.normalise(name)), rpc) for rpc, name in self._first_types.items())
        return next((rpc for other, rpc in stems if other == stem), None) if count else None

    def _is_batch(self, envelope: Envelope, parts: Mapping[str, dict[Any, Any]]) -> bool:
        """Whether the objects in a list are messages, because several have a term, and the user has not named it."""
        with_term = sum("term" in self._vocabulary.assign("", part).names for part in parts.values())
        return with_term > 1 and not self._vocabulary.is_named(envelope.label)

    def _open(self, envelope: Envelope, body: dict[Any, Any]) -> _Message:
        """Remove a message's envelopes, and find its labels."""
        labels = [envelope.label] if envelope.label and not envelope.answers else []
        leaves = self._vocabulary.list_fields(body, labels)
        content = self._vocabulary.flatten(leaves)
        common = self._vocabulary.assign("", content)
        if "id" in body and body.keys() & {"method", "result"}:  # JSON-RPC
            common.values["requestId"] = body["id"]

        stated = common.values.get("type")
        if type(stated) is int and (name := names.name_etcd_type(stated, content)):
            stated = common.values["type"] = name
            labels.append(name)
        if stated in labels[1:] and not (envelope.label and not envelope.answers):
            labels.insert(0, str(stated))  # it counts before the names of nested objects
        wrapper = next((key for key in body if len(body) == 1 and key in labels and not names.is_envelope(key)), "")
        envelope.clues.update(list_clues(leaves, content, common, self._vocabulary))
        label = self._vocabulary.choose_label(labels, stated)
        return _Message(envelope, content, common, labels, label, wrapper, envelope.clues)

    def _find_own_group(self, message: _Message) -> str:
        """Return the group of a response, or an empty text if it may leave that to its request."""
        may_rely_on_request = message.envelope.answers or "inReplyTo" in message.common.names
        if may_rely_on_request and not self._groups.is_named_by(message.clues):
            return ""
        return self._groups.name(message.clues)

    def _open_result(self, envelope: Envelope, message: object) -> object:
        """Return a result without Rust's ``Ok``, and with a field for an outcome that is a word. None for ``Err``."""
        is_wrapped = False
        if isinstance(message, dict) and len(message) == 1:
            if "Err" in message:
                return None
            if isinstance(message.get("Ok"), dict | str):
                message = message["Ok"]
                is_wrapped = True

        word, content = names.split_variant(message)
        request = self._requests.find_latest(envelope.call)
        if not word or len(word) > _MAX_WORD or request is None or not isinstance(content, dict):
            return message

        flat = self._vocabulary.flatten(self._vocabulary.list_fields(content, []))
        if self._vocabulary.assign(request.rpc + RESPONSE, flat).names.keys() & {"voteGranted", "success", "reject"}:
            return message
        is_outcome = self._vocabulary.find_outcome(word) is not None or word.lower() in outcomes.TRUTHS
        if (not is_outcome or self._vocabulary.choose_label([word], None)) and self._vocabulary.recognise(word, flat):
            return message  # the word is its kind
        if not content and not is_wrapped and not self._vocabulary.outcomes:  # it may only confirm the delivery
            self._reporter.unread_words[request.rpc] = word
            return None
        return {**flat, "success": word}

    def _report_unread(self, message: _Message, body: dict[Any, Any]) -> None:
        """Report a message of an unknown type. A key around its term names that type better than a shared method."""
        path = self._vocabulary.find_term_path(body)
        type_name = message.type_name
        is_in_list = path is not None and not any(name.endswith(path[-1]) for name in message.content)
        if path and not is_in_list and "type" not in message.common.names:
            # A key that is no label holds a position or a ballot, unless it holds the whole message.
            keys = path[:1] if len(body) == 1 else ()
            keys += tuple(key for key in path[:-1] if key in message.labels)
            type_name = next((key for key in keys if key != path[-1] and not names.is_envelope(key)), type_name)
        self._reporter.report_unread(type_name, message.content, has_term=path is not None)

    # Requests.

    def _read_request(self, rpc: str, message: _Message) -> ParsedMessage | None:
        """Read a request of the kind ``rpc``, and remember it for its response. None if it may be no request."""
        envelope = message.envelope
        fields = self._vocabulary.assign(rpc, message.content)
        if fields.values.get("preVote"):
            rpc = names.PRE_VOTE
        if not self._check_second_type(rpc, message, fields):
            return None
        self._reporter.report_reading(rpc, message.type_name, envelope.transport, fields, None)
        self._reporter.doubt_if_missing(rpc, fields, ["term"], is_certain=envelope.typed)

        request = PendingRequest(rpc, fields.number("term"), self._groups.name(message.clues), clues=message.clues)
        self._request = (rpc, envelope.ends, request.term)
        if rpc in VOTES:
            reading = self._read_vote(request, fields, typed=envelope.typed)
        elif rpc == names.SNAPSHOT:
            reading = self._read_snapshot(request, fields)
        elif rpc == names.TIMEOUT_NOW:
            reading = ParsedMessage("MsgTimeoutNow")
        else:
            reading = self._read_append(request, fields, typed=envelope.typed)
            if request.rpc == names.APPEND and names.has_etcd_structure(message.content):
                reading.kind = "MsgApp"  # also without entries, because heartbeats have their own type and responses

        # A leader must have received votes, and a commit index needs acknowledgements.
        if rpc in (names.APPEND, names.HEARTBEAT):
            self._reporter.doubt_if_unanswered(names.VOTE, doubts.OF_VOTES)
        if reading.fields.get("commit"):
            self._reporter.doubt_if_unanswered(names.APPEND, doubts.OF_ACKS)

        if rpc == names.APPEND:
            self._log_ends.learn_commit(request.group, request.term, reading.fields["commit"])
        self._requests.add(request, envelope, message.common.values.get("requestId"))
        reading.fields["term"] = request.term
        reading.clues = message.clues
        return reading

    def _check_second_type(self, rpc: str, message: _Message, fields: RoleFields) -> bool:
        """Doubt a request if another type was read as the same kind. Return False if it looks like a response."""
        if not message.type_name or rpc not in (*VOTES, names.APPEND):
            return True
        name = message.type_name
        first = self._first_types.setdefault(rpc, name)
        if names.normalise(first) == names.normalise(name) or self._vocabulary.is_named(name):
            return True

        if not fields.names.keys() & _OWN_ROLES:
            self._reporter.report_unread(name, message.content, has_term=True, likely_kind=rpc + RESPONSE)
            return False
        if rpc == names.VOTE and not self._vocabulary.is_named(first):  # a pre-vote would have come first
            reason = f"both {first} and {name} look like {rpc}"
            self._inferences.doubt(doubts.ALL, reason, advice.name_kind(first, names.PRE_VOTE))
        return True

    def _read_vote(self, request: PendingRequest, fields: RoleFields, *, typed: bool) -> ParsedMessage:
        """Read a request for a vote or a pre-vote, which states the candidate's last index or its log's length.

        If the transport is ``typed``, a missing field cannot have been left out for being zero.
        """
        role = "logLength" if "logLength" in fields.names and "lastLogIndex" not in fields.names else "lastLogIndex"
        last = fields.number(role)
        last_term = max(0, fields.number("lastLogTerm"))
        self._reporter.doubt_if_missing(request.rpc, fields, ["lastLogTerm"], is_certain=typed or last > 1)
        if role == "lastLogIndex":
            self._reporter.doubt_if_missing(request.rpc, fields, [role], is_certain=typed)

        # Convert it to the numbering of the Raft paper, in which an empty log ends at 0.
        if not last_term:
            self._numbering.learn_empty_vote(last)
            index = 0
        elif role == "logLength" or self._numbering.first_index is None:
            index = self._numbering.convert_length(last)
        else:
            index = self._numbering.convert(last)
            name = fields.names.get(role, role)
            if self._numbering.votes_differ and not self._vocabulary.is_corrected(name, request.rpc):
                self._inferences.doubt(
                    doubts.OF_LOG_ENDS,
                    f"the field {name} of {request.rpc} may be an index or a length",
                    advice.name_field(name, "logLength", '"lastLogIndex" if it is an index'),
                )

        kind = "MsgVote" if request.rpc == names.VOTE else "MsgPreVote"
        return ParsedMessage(kind, {"index": index, "log_term": last_term})

    def _read_snapshot(self, request: PendingRequest, fields: RoleFields) -> ParsedMessage:
        """Read a snapshot or a chunk of one. Only the response to the last chunk acknowledges its index."""
        self._reporter.doubt_if_missing(request.rpc, fields, ["lastIncludedIndex"], is_certain=True)
        index = self._numbering.convert(fields.number("lastIncludedIndex"))
        if fields.values.get("done", True):
            request.end = index
        return ParsedMessage(
            "MsgSnap", {"snapshot_index": index, "snapshot_term": max(0, fields.number("lastIncludedTerm"))}
        )

    def _read_append(self, request: PendingRequest, fields: RoleFields, *, typed: bool) -> ParsedMessage:
        """Read an append, which is a heartbeat if it has no entries. Stores in ``request`` what it covers of the log.

        If the transport is ``typed``, a missing field cannot have been left out for being zero.
        """
        previous = fields.number("prevLogIndex")
        previous_term = max(0, fields.number("prevLogTerm"))
        commit = fields.number("leaderCommit")
        contents = fields.values.get("entries") or []
        if not isinstance(contents, list):
            contents = [contents]

        if contents and isinstance(contents[0], dict) and fields.values.get("prevLogIndex", 0) is None:
            first = self._vocabulary.assign(names.ENTRY, self._vocabulary.flatten_entry(contents[0]))
            previous = first.number("index") - 1 if "index" in first.names else 0  # null precedes the first entry

        if previous < -1 and not contents:  # such an index marks a heartbeat that says nothing about the log
            request.rpc = names.HEARTBEAT
            return ParsedMessage("MsgHeartbeat", {"commit": self._numbering.convert_commit(commit)})
        if request.rpc == names.APPEND or contents:
            self._reporter.doubt_if_missing(
                request.rpc, fields, ["prevLogIndex", "entries", "leaderCommit"], is_certain=typed
            )
            self._reporter.doubt_if_missing(request.rpc, fields, ["prevLogTerm"], is_certain=typed or previous > 1)

        entries = [self._read_entry(content, index) for index, content in enumerate(contents, previous + 1)]
        if entries and not entries[0].term and not previous_term and previous < 1:  # the log's dummy entry
            del entries[0]
            previous += 1

        self._numbering.learn_append(previous, previous_term, commit, has_entries=bool(entries))
        if entries:
            self._renumber(entries)

        # Some heartbeats leave the previous entry's fields at zero. They say nothing about the log.
        if entries or previous_term or "prevLogTerm" not in fields.names:
            request.previous = self._numbering.convert(previous)
        if request.rpc == names.APPEND or "prevLogIndex" in fields.names:
            request.end = request.previous + len(entries)
        position = {"index": request.previous, "log_term": previous_term if request.previous else 0}
        log = {"commit": self._numbering.convert_commit(commit), "entries": entries}
        return ParsedMessage("MsgApp" if entries else "MsgHeartbeat", position | log)

    def _renumber(self, entries: list[Entry]) -> None:
        """Convert the entries' indexes from the server's numbering to the Raft paper's, which begins at 1."""
        lowest = entries[0].index
        for entry in entries:
            entry.index = self._numbering.convert(entry.index)

        self._inferences.note("first index", str(self._numbering.first_index))
        if entries[0].index == 0:
            remedy = f"add `first_index = {max(0, lowest)}`"
            self._doubt_either(doubts.OF_LOGS, f"has the entry {lowest}, before the first index", remedy, "first index")

    def _doubt_either(self, rules: Iterable[str], finding: str, remedy: str, subject: str) -> None:
        """Doubt properties because of a request whose numbers contradict the reading, or show a bug of its sender."""
        rpc, (source, target), term = self._request
        reason = f"{rpc} {source}->{target} of term {term} {finding}"
        remedy = f"either the server is wrong, or the file: {remedy}"
        self._inferences.doubt(rules, reason, remedy, subject=("numbers", subject))

    def _read_entry(self, content: object, index: int) -> Entry:
        """Return an entry with the server's own index."""
        # Simple servers repeat all unacknowledged entries in each append.
        known_content, entry = self._known_entries.get(index, (None, None))
        if entry is None or known_content != content:
            if len(self._known_entries) >= _MAX_KNOWN_ENTRIES:
                self._known_entries.clear()
            entry = self._parse_entry(content, index)
            self._known_entries[index] = (content, entry)
        return Entry(entry.term, index, entry.data, 0, self._entries.read)

    def _parse_entry(self, content: object, index: int) -> Entry:
        """Return the entry at ``index`` from its decoded content. An unclear form leaves logs unchecked."""
        if isinstance(content, list):  # such as Python's tuple (term, command)
            numbers = [part for part in content if type(part) is int]
            if len(numbers) == 1:
                self._inferences.note("fields", "the number in an entry as term")
                content = {"term": numbers[0], "command": content}
        if not isinstance(content, dict):
            self._inferences.doubt(doubts.OF_LOGS, "entries have no named fields")
            return Entry(0, index, encode_entry(content), 0, self._entries.read)

        fields = self._vocabulary.assign(names.ENTRY, self._vocabulary.flatten_entry(content))
        if index > 1:  # a dummy entry may have no term
            self._reporter.doubt_if_missing("an entry", fields, ["term"], is_certain=True, rules=doubts.OF_LOGS)

        # If entries state an index, it must always have the same distance from their position.
        own_index = fields.number("index")
        if own_index and (names.APPEND, "prevLogIndex") not in self._inferences.doubts:
            if self._entry_offset is not None and own_index != (expected := index + self._entry_offset):
                name = fields.names["index"]
                finding = (
                    f"has an entry with {name} {own_index}, where prevLogIndex and earlier entries imply {expected}"
                )
                remedy = f"if {name} is not an entry's position in the log, {advice.name_field(name, IGNORE)}"
                self._doubt_either(doubts.OF_LOGS, finding, remedy, "entry index")
            self._entry_offset = own_index - index

        # Leave out fields such as "applied", which differ between the nodes' copies of one entry.
        shared = {name: part for name, part in content.items() if self._vocabulary.role_of(names.ENTRY, name) != IGNORE}
        return Entry(max(0, fields.number("term")), index, encode_entry(shared), 0, self._entries.read)

    # Responses.

    def _read_named_response(self, asked: str, message: _Message) -> ParsedMessage | None:
        """Read a response whose type names ``asked``, the kind of its request."""
        fields = self._vocabulary.assign(asked + RESPONSE, message.content)
        if fields.values.get("preVote"):
            asked = names.PRE_VOTE
        elif asked == names.HEARTBEAT and self._vocabulary.is_corrected(fields.names.get("matchIndex", "")):
            asked = names.APPEND  # it acknowledges entries
        fields.values.update(message.common.values)
        candidates = self._requests.find(asked, message.envelope, fields, self._find_own_group(message))

        kinds = {request.rpc for request in candidates.requests}
        if kinds == set(VOTES):
            reason = f"{message.type_name or 'a response'} answers votes and pre-votes alike, and fits both"
            self._inferences.doubt(doubts.ALL, reason)
        # The type of the response decides, unless it is also used for another kind of request.
        is_open = asked == names.VOTE and "preVote" not in fields.names
        if kinds and (is_open or (candidates.is_certain and asked not in VOTES)):
            asked = candidates.requests[0].rpc
        return self._read_response(asked, message, candidates)

    def _read_response(self, asked: str, message: _Message, candidates: Candidates) -> ParsedMessage | None:
        """Read a response to a request of the kind ``asked``, or return None if it only confirms a delivery."""
        envelope = message.envelope
        fields = self._vocabulary.assign(asked + RESPONSE, message.content)
        outcome = self._find_type_outcome(message, fields)
        self._responds_separately |= not envelope.answers
        if self._is_receipt(envelope, fields) and (outcome is None or self._responds_separately):
            return None

        log_ends = self._read_log_ends(fields) if asked not in VOTES else {}
        for index in log_ends.values():
            candidates.prefer_end(index)
        candidates.close_first()
        request = candidates.requests[0] if candidates.requests else PendingRequest(asked, term=0, group="")

        type_name = message.type_name if message.label or not envelope.answers else ""
        shown_name = type_name or f"the result of {self._first_types.get(asked, asked)}"
        self._reporter.report_reading(asked + RESPONSE, shown_name, envelope.transport, fields, outcome)
        term = max(0, fields.number("term")) if "term" in fields.names else request.term
        is_current = candidates.may_have_term(term)
        accepts = self._accepts(asked, type_name, fields, is_current=is_current) if outcome is None else outcome
        if accepts and candidates.is_certain:
            term = max(term, request.term)  # some servers fill in the response before they adopt the request's term

        reading = ParsedMessage("MsgAppResp", {"term": term, "reject": not accepts})
        # A request that was only guessed may be of another group, if the groups are not known yet.
        is_paired = envelope.answers or candidates.is_certain or OWN_FIELD in request.clues
        reading.clues = request.clues | message.clues if is_paired else message.clues
        if not accepts and is_current:
            reading.fields["extra"] = {"request_term": True}  # it may be a copy, and not the term of the sender

        if asked in VOTES:
            is_pre_vote = asked == names.PRE_VOTE or fields.values.get("preVote")
            reading.kind = "MsgPreVoteResp" if is_pre_vote else "MsgVoteResp"
            if accepts and not is_pre_vote:
                self._log_ends.learn_vote(request.group, term)
        elif asked == names.TIMEOUT_NOW:
            reading.kind = "MsgTimeoutNowResp"
        elif request.end is None and asked != names.APPEND:  # the request covered no entry
            reading.kind = "MsgHeartbeatResp"
        elif accepts:
            reading.fields.update(self._find_acknowledged(asked, fields, candidates, log_ends))
        elif term == request.term:  # the refusal of an old term says nothing about the log
            reading.fields["index"] = request.previous
        return reading

    def _find_type_outcome(self, message: _Message, fields: RoleFields) -> bool | None:
        """Return whether a response accepts according to its type. None if a flag decides, or nothing does."""
        outcome = self._vocabulary.find_type_outcome(message.label)
        if outcome is False:
            return False
        if fields.names.keys() & {"voteGranted", "success", "reject"}:
            return None
        if outcome is None:
            outcome = self._vocabulary.find_inner_outcome(message.labels)

        # Only a typed message shows that no flag was left out for being false.
        if outcome is None and message.envelope.typed and outcomes.confirms(names.last_part(message.label)):
            is_receipt = "term" not in fields.names
            return None if is_receipt or advice.rank_suspects(fields.unknown, "success") else True
        return outcome

    def _is_receipt(self, envelope: Envelope, fields: RoleFields) -> bool:
        """Whether a result without a term only confirms the delivery, and the response comes as a call of its own."""
        if self._responds_separately and self._has_termless_results:
            self._inferences.doubt(doubts.OF_VOTES, "the receipts of the first requests look like responses")
        if not envelope.answers or "term" in fields.names:
            return False

        # A bare "ok" is a receipt. A flag with another name may be the outcome of the request.
        name = fields.names.get("voteGranted") or fields.names.get("success") or ""
        if self._vocabulary.find_outcome(fields.values.get("voteGranted", fields.values.get("success"))) is not None:
            return False
        has_unknown_flag = any(isinstance(value, bool) for value in fields.unknown.values())
        is_bare_ok = names.normalise(name) in ("", "ok", "status") and not has_unknown_flag
        if self._responds_separately or is_bare_ok:
            return True
        self._has_termless_results = True
        return False

    def _accepts(self, asked: str, type_name: str, fields: RoleFields, *, is_current: bool) -> bool:
        """Whether the flag of a response grants the request of the kind ``asked``. An unclear one is a doubt.

        Responses that need no flag accept if ``is_current``, which means that their term is not above the request's.
        """
        role = "voteGranted" if asked in VOTES else "success"
        if role not in fields.names:
            if "reject" in fields.names:
                return not fields.values["reject"]
            if asked not in (*VOTES, names.APPEND):
                return is_current
        self._reporter.doubt_if_flagless(asked + RESPONSE, type_name, role, fields)

        value = fields.values.get(role)
        if (outcome := self._vocabulary.find_outcome(value)) is not None:
            return outcome

        # "VOTE_OK" is "ok".
        truth = outcomes.TRUTHS.get(value.lower().rpartition("_")[2] if isinstance(value, str) else value)
        # In a numeric status, 0 may mean success as well as failure.
        is_code = type(value) is int and names.normalise(fields.names[role]) in ("status", "result")
        if truth is None or (is_code and not self._vocabulary.is_corrected(fields.names[role], asked + RESPONSE)):
            self._reporter.doubt_flag(asked + RESPONSE, role, fields.names[role], value)
        return bool(truth)

    def _find_acknowledged(
        self, asked: str, fields: RoleFields, candidates: Candidates, log_ends: Mapping[str, int]
    ) -> dict[str, Any]:
        """Return the ``index`` that a response acknowledges, and its ``extra`` if the leader may count more.

        That is the end of its request, or less if it says so: a follower may have stored or taken only a part.
        """
        match_field = fields.names.get("matchIndex") or fields.names.get("nextIndex")
        if match_field and not candidates.is_certain:
            return {"index": log_ends[match_field]}
        requests = candidates.requests
        term = fields.number("term")
        if len({request.end for request in requests}) != 1 or not (candidates.is_certain or term <= requests[0].term):
            self._reporter.doubt_unpaired(asked + RESPONSE, fields)

        # A field counts once it has equalled the end of an append. Until then, it may be unused or count differently.
        end = (requests[0].end or 0) if requests else 0
        for name, index in log_ends.items():
            if index == end > 0 or self._vocabulary.is_corrected(name, asked + RESPONSE):
                self._log_end_fields.add(name)

        index = min([end, *(index for name, index in log_ends.items() if name in self._log_end_fields)])
        if match_field or not requests:
            return {"index": index}

        self._log_ends.learn_response(requests[0].group, requests[0].term, index, end)
        if index == end or self._log_ends.are_ignored:
            return {"index": end}
        self._inferences.note(PARTIAL_ACKS, "may report less than their append")
        return {"index": index, "extra": {APPEND_END: end}}

    def _read_log_ends(self, fields: RoleFields) -> dict[str, int]:
        """Return the index at which each field of a response may say that the follower's log ends, by its name."""
        stated = {}
        if "matchIndex" in fields.names:
            stated[fields.names["matchIndex"]] = fields.number("matchIndex")
        elif "nextIndex" in fields.names:
            stated[fields.names["nextIndex"]] = fields.number("nextIndex") - 1
        else:
            for name, value in fields.unknown.items():
                is_number = type(value) is int or (isinstance(value, str) and value.isdecimal())
                if is_number and _MAY_BE_LOG_END.fullmatch(names.normalise(name)):
                    stated[name] = int(value)
                elif is_number and _MAY_BE_NEXT_INDEX.fullmatch(names.normalise(name)):
                    stated[name] = int(value) - 1
        return {name: self._numbering.convert(index) for name, index in stated.items()}
