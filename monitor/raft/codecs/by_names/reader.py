"""Turns named fields into Raft messages, whatever their transport. It pairs responses with their requests."""

from __future__ import annotations

import re
from collections import OrderedDict, deque
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from raftmon.monitor.raft.codecs.by_names import advice, doubts, names
from raftmon.monitor.raft.codecs.by_names.entries import EntryReader, encode_entry
from raftmon.monitor.raft.codecs.by_names.names import RESPONSE, Fields, Vocabulary
from raftmon.monitor.raft.codecs.by_names.nesting import IDS_PER_TERM, RankedTerm
from raftmon.monitor.raft.codecs.by_names.numbering import Numbering
from raftmon.monitor.raft.inferences import RANKED_TERMS, Inferences
from raftmon.monitor.raft.message import APPEND_END, Entry
from raftmon.setup.plugins.raft_wire import IGNORE, WireSettings

_MAX_CALLS = 20_000
_MAX_KNOWN_ENTRIES = 10_000
_MAX_UNANSWERED = 32  # of one link, if nothing identifies the request of a response
_MAY_BE_GROUP = re.compile(r"group|shard|partition|region|tablet|^ring|^range")
_MAY_BE_LOG_END = re.compile(r"(last|stored|durable|persisted|synced)+(log|entry)?(index|idx)?")
_MAY_BE_NEXT_INDEX = re.compile(r"next(log|entry)?(index|idx)?")
_TRUTHS: dict[object, bool] = {
    True: True,
    False: False,
    None: False,
    **dict.fromkeys(("true", "ok", "success", "granted", "accepted", "yes"), True),
    **dict.fromkeys(("false", "fail", "failed", "failure", "denied", "rejected", "no"), False),
    **dict.fromkeys(("conflict", "highervote", "higherterm", "staleterm", "mismatch"), False),
}
_MAX_WORD = 40
_VOTES = (names.VOTE, names.PRE_VOTE)


@dataclass(frozen=True, slots=True)
class Envelope:
    """What a transport knows about a message.

    ``label`` is its method or path. ``ends`` are its sender and its receiver. ``call`` is the same for requests and
    the responses that follow in their order. ``answers``: the side that accepted the connection sent it. ``typed``:
    the content has all fields of its type, so none was left out for being zero.
    """

    transport: str
    label: str
    ends: tuple[str, str]
    call: Hashable
    answers: bool
    typed: bool = False


@dataclass(slots=True)
class Reading:
    """The kind of a message, and its fields for ``made_message``."""

    kind: str
    fields: dict[str, Any] = field(default_factory=dict)


@dataclass(slots=True)
class _Request:
    """``end`` is the index that an acceptance acknowledges, or None if it acknowledges no entry."""

    rpc: str
    term: int
    group: str
    previous: int = 0
    end: int | None = None
    answered: bool = False


class NamedReader:
    """Reads the messages of one cluster, and reports to ``inferences`` what it inferred and what it doubts."""

    def __init__(self, settings: WireSettings, inferences: Inferences) -> None:
        self._vocabulary = Vocabulary(settings)
        self._numbering = Numbering(settings.first_index)
        self._adviser = advice.FieldAdviser()
        self._entries = EntryReader()
        self._inferences = inferences
        # By the keys that responses look up.
        self._requests: OrderedDict[Hashable, deque[_Request]] = OrderedDict()
        self._roles_seen: set[tuple[str, str]] = set()  # (kind of message, meaning of a field)
        self._known_entries: dict[int, tuple[object, Entry]] = {}  # by index, with the content as it was sent
        self._entry_offset: int | None = None  # between the index in an entry and its position in the log
        self._log_end_fields: set[str] = set()  # fields of responses that have equalled the end of their append
        self._rpcs_seen: set[str] = set()
        self._responds_separately = False  # whether a response came as a call of its own
        self._has_termless_results = False  # whether a call's result without a term was taken as a response
        self._unread_words: dict[str, str] = {}  # the latest result that was a bare word, by the kind of its request

    def read(self, envelope: Envelope, message: object) -> Reading | None:
        """Return a message's reading, or None if it is not one of Raft. Raises ValueError for a wrong value."""
        if envelope.answers:
            message = self._open_result(envelope, message)
        elif isinstance(message, list):  # a tuple of arguments
            message = {str(place): part for place, part in enumerate(message) if isinstance(part, dict)}
        if not isinstance(message, dict):
            return None

        # Remove the envelopes, and find the fields that every kind of message has. Labels may name the kind.
        labels = [envelope.label] if envelope.label and not envelope.answers else []
        content = self._vocabulary.flatten(message, labels)
        common = self._vocabulary.assign("", content)
        if "id" in message and message.keys() & {"method", "result"}:  # JSON-RPC
            common.values["requestId"] = message["id"]
        if "term" not in common.names and (content.get("error") or "error" in labels):
            return None  # an error of the transport, not a response of Raft

        rpc = self._vocabulary.recognise(labels, content)
        if rpc == IGNORE:
            return None
        # The result of a call has no label, so its request decides its kind.
        is_call_result = envelope.answers and (not labels or (rpc is None and "type" not in common.names))
        if rpc is not None and not rpc.endswith(RESPONSE) and not is_call_result:
            return self._read_request(rpc, envelope, content, common)

        waiting = self._find_requests(None if is_call_result else rpc, envelope, common)
        if waiting or (rpc is not None and not is_call_result):
            return self._read_response(rpc or "", envelope, content, waiting)
        if common.values.get("term") and not envelope.answers:
            # It has a term, so it may be a message of Raft that is unknown here.
            self._doubt_message(labels, content)
        return None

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
        requests = self._requests.get(("call", envelope.call))
        if not word or len(word) > _MAX_WORD or not requests or not isinstance(content, dict):
            return message

        rpc = requests[-1].rpc
        flat = self._vocabulary.flatten(content, [])
        is_described = self._vocabulary.find_outcome(word) is not None
        if self._vocabulary.assign(rpc + RESPONSE, flat).names.keys() & {"voteGranted", "success", "reject"}:
            return message
        if not is_described and word.lower() not in _TRUTHS and self._vocabulary.recognise([word], flat):
            return message  # the word is its kind
        if not content and not is_wrapped and not self._vocabulary.outcomes:  # it may only confirm the delivery
            self._unread_words[rpc] = word
            return None
        return {**flat, "success": word}

    def _doubt_message(self, labels: list[str], content: Mapping[str, Any]) -> None:
        """Exclude the rules that an unrecognised message may affect from the checks, with advice for the user."""
        fields = self._vocabulary.assign("", content)
        stated = fields.values.get("type")
        label = names.last_part(str(labels[0] if stated is None else stated)) if labels else ""
        subject = f"the message {label}" if label else "a message"
        reason = f"{subject} with the fields {', '.join(content)} is not understood"
        self._inferences.doubt(doubts.OF_UNKNOWN_MESSAGES, reason, advice.name_message(label, fields.unknown))

    # Requests.

    def _read_request(self, rpc: str, envelope: Envelope, content: Mapping[str, Any], common: Fields) -> Reading:
        """Read a request of the kind ``rpc``, and remember it for its response."""
        fields = self._vocabulary.assign(rpc, content)
        if fields.values.get("preVote"):
            rpc = names.PRE_VOTE
        self._report_reading(rpc, envelope, fields)
        self._doubt_if_missing(rpc, fields, ["term"], is_certain=envelope.typed)

        request = _Request(rpc, fields.number("term"), str(fields.values.get("group") or ""))
        if rpc in _VOTES:
            reading = self._read_vote(request, fields, typed=envelope.typed)
        elif rpc == names.SNAPSHOT:
            reading = self._read_snapshot(request, fields)
        elif rpc == names.TIMEOUT_NOW:
            reading = Reading("MsgTimeoutNow")
        else:
            reading = self._read_append(request, fields, typed=envelope.typed)

        # A leader must have received votes, and a commit index needs acknowledgements.
        if rpc in (names.APPEND, names.HEARTBEAT):
            self._doubt_if_unanswered(names.VOTE, doubts.OF_VOTES)
        if reading.fields.get("commit"):
            self._doubt_if_unanswered(names.APPEND, doubts.OF_ACKS)

        self._remember_request(request, envelope, common)
        reading.fields.update(term=request.term, group=request.group)
        return reading

    def _read_vote(self, request: _Request, fields: Fields, *, typed: bool) -> Reading:
        """Read a request for a vote or a pre-vote, which states the candidate's last index or its log's length.

        If the transport is ``typed``, a missing field cannot have been left out for being zero.
        """
        role = "logLength" if "logLength" in fields.names and "lastLogIndex" not in fields.names else "lastLogIndex"
        last = fields.number(role)
        last_term = max(0, fields.number("lastLogTerm"))
        self._doubt_if_missing(request.rpc, fields, ["lastLogTerm"], is_certain=typed or last > 1)
        if role == "lastLogIndex":
            self._doubt_if_missing(request.rpc, fields, [role], is_certain=typed)

        # Convert it to the numbering of the Raft paper, in which an empty log ends at 0.
        if not last_term:
            self._numbering.learn_empty_vote(last)
            index = 0
        elif role == "logLength" or self._numbering.first_index is None:
            index = self._numbering.convert_length(last)
        else:
            index = self._numbering.convert(last)
            name = fields.names.get(role, role)
            if self._numbering.votes_differ and not self._vocabulary.is_corrected(name):
                self._inferences.doubt(
                    doubts.OF_LOG_ENDS,
                    f"the field {name} of {request.rpc} may be an index or a length",
                    advice.name_field(name, "logLength", '"lastLogIndex" if it is an index'),
                )

        kind = "MsgVote" if request.rpc == names.VOTE else "MsgPreVote"
        return Reading(kind, {"index": index, "log_term": last_term})

    def _read_snapshot(self, request: _Request, fields: Fields) -> Reading:
        """Read a snapshot or a chunk of one. Only the response to the last chunk acknowledges its index."""
        self._doubt_if_missing(request.rpc, fields, ["lastIncludedIndex"], is_certain=True)
        index = self._numbering.convert(fields.number("lastIncludedIndex"))
        if fields.values.get("done", True):
            request.end = index
        return Reading("MsgSnap", {"snapshot_index": index, "snapshot_term": max(0, fields.number("lastIncludedTerm"))})

    def _read_append(self, request: _Request, fields: Fields, *, typed: bool) -> Reading:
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
            return Reading("MsgHeartbeat", {"commit": self._numbering.convert_commit(commit)})
        if request.rpc == names.APPEND or contents:
            self._doubt_if_missing(request.rpc, fields, ["prevLogIndex", "entries", "leaderCommit"], is_certain=typed)
            self._doubt_if_missing(request.rpc, fields, ["prevLogTerm"], is_certain=typed or previous > 1)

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
        return Reading("MsgApp" if entries else "MsgHeartbeat", position | log)

    def _renumber(self, entries: list[Entry]) -> None:
        """Convert the entries' indexes from the server's numbering to the Raft paper's, which begins at 1."""
        lowest = entries[0].index
        for entry in entries:
            entry.index = self._numbering.convert(entry.index)

        self._inferences.note("first index", str(self._numbering.first_index))
        if entries[0].index == 0:
            reason = "an append has entries before the first index"
            self._inferences.doubt(doubts.OF_LOGS, reason, f"add `first_index = {max(0, lowest)}`")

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
        """Return the entry at ``index`` from its decoded content. If its form is unclear, rules on logs are doubted."""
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
            self._doubt_if_missing("an entry", fields, ["term"], is_certain=True, rules=doubts.OF_LOGS)

        # If entries state an index, it must always have the same distance from their position.
        if own_index := fields.number("index"):
            if self._entry_offset not in (None, own_index - index):
                remedy = f"if it is not their position in the log, {advice.name_field(fields.names['index'], IGNORE)}"
                self._inferences.doubt(doubts.OF_LOGS, "the indexes of entries do not follow prevLogIndex", remedy)
            self._entry_offset = own_index - index

        # Leave out fields such as "applied", which differ between the nodes' copies of one entry.
        shared = {name: part for name, part in content.items() if self._vocabulary.role_of(names.ENTRY, name) != IGNORE}
        return Entry(max(0, fields.number("term")), index, encode_entry(shared), 0, self._entries.read)

    # Responses.

    def _remember_request(self, request: _Request, envelope: Envelope, common: Fields) -> None:
        """File a request under each key by which its response may look for it."""
        keys: list[Hashable] = [("call", envelope.call), ("link", envelope.ends, request.rpc in _VOTES)]
        if (identifier := common.values.get("requestId")) is not None:
            keys += [("id", scope, str(identifier)) for scope in (envelope.ends, envelope.call)]

        for key in keys:
            self._requests.setdefault(key, deque(maxlen=_MAX_UNANSWERED)).append(request)
            self._requests.move_to_end(key)
        while len(self._requests) > _MAX_CALLS:
            self._requests.popitem(last=False)

    def _find_requests(self, rpc: str | None, envelope: Envelope, common: Fields) -> list[_Request]:
        """Return the requests that a message may answer, the most likely first."""
        # Best: the message has the id of its request.
        request_ends = envelope.ends[::-1]
        identifier = common.values.get("inReplyTo")
        if identifier is not None:
            return list(self._requests.get(("id", request_ends, str(identifier)), ()))[-1:]

        identifier = common.values.get("requestId")
        if identifier is not None and envelope.answers:
            if identified := self._requests.get(("id", envelope.call, str(identifier))):
                return [identified[-1]]
            if rpc is None and "term" not in common.names:
                return []

        # Otherwise, take the unanswered requests of the same call, or else of the same link.
        is_vote = rpc is not None and rpc.removesuffix(RESPONSE) in _VOTES
        requests = self._requests.get(("call", envelope.call)) if envelope.answers else None
        if requests is not None and envelope.typed:  # the responses of a stream come in the order of its requests
            return [request for request in requests if not request.answered][:1]
        if requests is None and rpc is not None:
            requests = self._requests.get(("link", request_ends, is_vote))

        # Prefer the newest, and those of the message's term.
        waiting = [request for request in reversed(requests or ()) if not request.answered]
        if rpc is not None:
            waiting = [request for request in waiting if (request.rpc in _VOTES) == is_vote]
        return [request for request in waiting if request.term == common.values.get("term")] or waiting

    def _read_response(
        self, rpc: str, envelope: Envelope, content: Mapping[str, Any], waiting: list[_Request]
    ) -> Reading | None:
        """Read a response, or return None if it only confirms a delivery.

        ``waiting`` are the requests that it may answer, the most likely first. ``rpc`` is its kind, or empty if only
        the request shows that.
        """
        request = waiting[0] if waiting else _Request(rpc.removesuffix(RESPONSE), term=0, group="")
        # The request is certain only if the transport or an id links the two.
        is_paired = len(waiting) == 1 and (
            envelope.answers or "inReplyTo" in self._vocabulary.assign("", content).names
        )
        request_rpc = request.rpc if is_paired or not rpc else rpc.removesuffix(RESPONSE)
        fields = self._vocabulary.assign(request_rpc + RESPONSE, content)
        if self._is_receipt(envelope, fields):
            return None

        request.answered = True
        self._report_reading(request_rpc + RESPONSE, envelope, fields)
        term = max(0, fields.number("term")) if "term" in fields.names else request.term
        accepts = self._accepts(request_rpc, fields, is_current=term <= request.term, typed=envelope.typed)
        if accepts and is_paired:
            term = max(term, request.term)  # some servers fill in the response before they adopt the request's term

        reading = Reading("MsgAppResp", {"term": term, "reject": not accepts})
        reading.fields["group"] = str(fields.values.get("group") or request.group)
        if not accepts and term <= request.term:
            reading.fields["extra"] = {"request_term": True}  # it may be a copy, and not the term of the sender

        if request_rpc in _VOTES:
            is_pre_vote = request_rpc == names.PRE_VOTE or fields.values.get("preVote", request.rpc == names.PRE_VOTE)
            reading.kind = "MsgPreVoteResp" if is_pre_vote else "MsgVoteResp"
        elif request_rpc == names.TIMEOUT_NOW:
            reading.kind = "MsgTimeoutNowResp"
        elif request.end is None and request_rpc != names.APPEND:  # the request covered no entry
            reading.kind = "MsgHeartbeatResp"
        elif accepts:
            reading.fields.update(self._find_acknowledged(fields, waiting, is_paired=is_paired))
        elif term == request.term:  # the refusal of an old term says nothing about the log
            reading.fields["index"] = request.previous
        return reading

    def _is_receipt(self, envelope: Envelope, fields: Fields) -> bool:
        """Whether a result without a term only confirms the delivery, and the response comes as a call of its own."""
        if not envelope.answers:
            self._responds_separately = True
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

    def _accepts(self, asked: str, fields: Fields, *, is_current: bool, typed: bool) -> bool:
        """Whether a response grants the request of the kind ``asked``. An unclear value makes rules doubted.

        Responses that need no flag accept if ``is_current``, which means that their term is not above the request's.
        """
        role = "voteGranted" if asked in _VOTES else "success"
        if role not in fields.names:
            if "reject" in fields.names:
                return not fields.values["reject"]
            if asked not in (*_VOTES, names.APPEND):
                return is_current
        self._doubt_if_missing(asked + RESPONSE, fields, [role], is_certain=typed)

        value = fields.values.get(role)
        if (outcome := self._vocabulary.find_outcome(value)) is not None:
            return outcome

        # "VOTE_OK" is "ok".
        truth = _TRUTHS.get(value.lower().rpartition("_")[2] if isinstance(value, str) else value)
        # In a numeric status, 0 may mean success as well as failure.
        is_code = type(value) is int and names.normalise(fields.names[role]) in ("status", "result")
        if truth is None or (is_code and not self._vocabulary.is_corrected(fields.names[role])):
            reason = f"the field {fields.names[role]} of {asked}{RESPONSE} is {value!r}, neither true nor false"
            self._inferences.doubt(doubts.BY_ROLE[role], reason, advice.name_outcome(value))
        return bool(truth)

    def _find_acknowledged(self, fields: Fields, waiting: list[_Request], *, is_paired: bool) -> dict[str, Any]:
        """Return the ``index`` that a response acknowledges, and its ``extra`` if the leader may count more.

        That is the end of its request, or less if it says so: a follower may have stored or taken only a part.
        """
        has_match = "matchIndex" in fields.names
        if not is_paired and has_match:
            return {"index": self._numbering.convert(fields.number("matchIndex"))}
        if len({request.end for request in waiting}) != 1:
            reason = "a response to AppendEntries has no matchIndex and no id, and fits several requests"
            self._inferences.doubt(doubts.OF_ACKS, reason)

        end = (waiting[0].end or 0) if waiting else 0
        index = min([end, *self._read_log_ends(fields, end)])
        if index < end and not has_match:
            # Some followers fill in such a field before they append, and their leaders ignore it.
            return {"index": index, "extra": {APPEND_END: end}}
        return {"index": index}

    def _read_log_ends(self, fields: Fields, append_end: int) -> list[int]:
        """Return the indexes at which the fields of an acceptance say that the follower's log ends.

        A field counts once it has equalled the end of an append. Until then, it may be unused or count differently.
        """
        stated = {}
        if "matchIndex" in fields.names:
            stated[fields.names["matchIndex"]] = fields.number("matchIndex")
        else:
            for name, value in fields.unknown.items():
                is_number = type(value) is int or (isinstance(value, str) and value.isdecimal())
                if is_number and _MAY_BE_LOG_END.fullmatch(names.normalise(name)):
                    stated[name] = int(value)
                elif is_number and _MAY_BE_NEXT_INDEX.fullmatch(names.normalise(name)):
                    stated[name] = int(value) - 1

        log_ends = {name: self._numbering.convert(index) for name, index in stated.items()}
        for name, index in log_ends.items():
            if index == append_end > 0 or self._vocabulary.is_corrected(name):
                self._log_end_fields.add(name)
        return [index for name, index in log_ends.items() if name in self._log_end_fields]

    # What is reported.

    def _doubt_if_missing(
        self, rpc: str, fields: Fields, roles: Iterable[str], *, is_certain: bool, rules: Iterable[str] = ()
    ) -> None:
        """Doubt the rules that rely on missing fields. Unless ``is_certain``, they may be left out for being zero."""
        for role in roles:
            if role in fields.names:
                self._roles_seen.add((rpc, role))
                self._inferences.withdraw((rpc, role))
                continue
            if (rpc, role) in self._roles_seen:
                continue  # an earlier message had the field, so here it is zero

            affected = rules or doubts.BY_ROLE[role]
            suspects = advice.rank_suspects(fields.unknown, role)
            if suspects:
                reason = f"{rpc} has no field known as {role}, and {', '.join(suspects)} is not understood"
                self._inferences.doubt(affected, reason, self._adviser.offer(suspects, role), subject=(rpc, role))
            elif is_certain:
                self._inferences.doubt(affected, f"{rpc} has no {role}", subject=(rpc, role))

    def _doubt_if_unanswered(self, rpc: str, rules: Iterable[str]) -> None:
        """Doubt rules because requests have had their effect, and no response to any of them was recognised."""
        response = rpc + RESPONSE
        if rpc in self._rpcs_seen and response not in self._rpcs_seen:
            remedy = f"a response needs a term and a flag; if it has a type, name that as {response} in messages"
            if rpc in self._unread_words:
                remedy = advice.name_outcome(self._unread_words[rpc])
            self._inferences.doubt(rules, f"no response to {rpc} was recognised", remedy, subject=response)

    def _report_reading(self, rpc: str, envelope: Envelope, fields: Fields) -> None:
        """Report how a message was read, and doubt what an unknown field of it may change."""
        self._rpcs_seen.add(rpc)
        self._inferences.withdraw(rpc)

        note = self._inferences.note
        note("transport", envelope.transport)
        if isinstance(fields.values.get("term"), RankedTerm):
            note(RANKED_TERMS, f"{IDS_PER_TERM} * term + node_id")
        if not rpc.endswith(RESPONSE):
            label = names.last_part(str(fields.values.get("type") or envelope.label or rpc))
            note("messages", rpc if names.normalise(label) == names.normalise(rpc) else f"{label} as {rpc}")
        for role, name in fields.names.items():
            if names.normalise(name) != names.normalise(role):
                note("fields", f"{name} as {role}")

        if rpc.startswith(names.SNAPSHOT):
            return  # its other fields are the state machine's data
        for name, value in fields.unknown.items():
            note("not used", name)
            if value and (affected := _find_affected(rpc, names.normalise(name), value)):
                remedy = advice.name_field(name, IGNORE, "its meaning, if it changes what the message means")
                self._inferences.doubt(affected, f"the field {name} of {rpc} is not understood", remedy)


def _find_affected(rpc: str, name: str, value: object) -> tuple[str, ...]:
    """Return the rules that an unknown field may affect if it is set. Hints and ids affect none."""
    if _MAY_BE_GROUP.search(name):
        return doubts.ALL
    # A flag or a mode may turn a vote into a pre-vote, and an append into a snapshot.
    if rpc == names.VOTE and (value is True or name in ("phase", "mode", "stage") or name.endswith("type")):
        return doubts.OF_VOTES
    if rpc == names.APPEND and (value is True or "snapshot" in name or "included" in name):
        return doubts.OF_LOGS
    return ()
