"""The client of a described system. It sends each write once, to the node that a probe has found."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import re
import secrets
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Definite, Indefinite, NoConnection
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE, find_writable_node
from raftmon.adapters.described.patterns import VAGUE_FAILURE, format_line, remove_field
from raftmon.adapters.described.templates import Words, fill
from raftmon.adapters.described.transports import RequestTemplate, ServerResponse
from raftmon.setup.topology import Host
from raftmon.setup.util.marked_values import find_broken_mark, find_marked, mark_value
from raftmon.setup.util.waiting import attempt

_SHOWN_CHARACTERS = 200
_MAX_CLIENT_ID = 2**31 - 1
_LONGEST_POLL_S = 0.8
_PROBE_SHARE = 1 / 3  # of the remaining time, after which a node counts as not refusing


@dataclass(frozen=True, slots=True)
class ClientProtocol:
    """The requests ``put``, ``get`` and ``cas``, and the patterns that classify their responses.

    ``other_status``, ``outranked`` and ``unseen_status`` are those of ``FileReport``. The first response that is
    doubted for its status or for lacking a value is quoted in the ``doubt_file``. ``min_election_s`` is the
    shortest election timeout.
    """

    requests: Mapping[str, RequestTemplate]
    patterns: Mapping[str, re.Pattern[str]]
    only_leader_answers: bool = False
    has_local_reads: bool = False
    answers_before_commit: bool = False
    min_election_s: float = 0.0
    other_status: str = ""
    outranked: tuple[str, ...] = ()
    unseen_status: str = ""
    doubt_file: Path | None = None

    def matches(self, pattern: str, response: ServerResponse) -> bool:
        """Whether the pattern of this name is found in a response."""
        return self.patterns[pattern].search(response.text) is not None

    def is_success(self, response: ServerResponse) -> bool:
        """Whether the status is good, and the text reports no error."""
        return response.succeeded and not self.matches("failed", response)

    def is_acknowledgement(self, response: ServerResponse) -> bool:
        """Whether the response to a write is a success, and has the status that stored writes had."""
        return self.is_success(response) and not (self.other_status and re.search(self.other_status, response.text))

    def is_mismatch(self, response: ServerResponse, words: Words) -> bool:
        """Whether a cas found another value. ``words`` fill ``{expected}``, for a cas that returns what it found."""
        template = self.patterns["mismatch"]
        pattern = fill(template.pattern, words, re.escape)
        if pattern != template.pattern and (not self.is_success(response) or self.has_unseen_status(response)):
            return False  # a failure returns no value either, and the cas may have happened
        return self._shows("mismatch", re.compile(pattern, template.flags), response)

    def is_missing(self, response: ServerResponse) -> bool:
        """Whether the key has no value."""
        return self._shows("missing", self.patterns["missing"], response)

    def has_unseen_status(self, response: ServerResponse) -> bool:
        """Whether a response seems to be a success, and has a status that no served request of the check had."""
        return self.is_success(response) and bool(self.unseen_status and re.search(self.unseen_status, response.text))

    def refuses_cas(self, response: ServerResponse, expected: str) -> bool:
        """Whether a cas found another value than the ``expected`` one, or none."""
        if self.is_mismatch(response, _add_base64(expected=expected)):
            return True
        missing = self.patterns["missing"].search(response.text)
        return missing is not None and self.is_missing(response) and not VAGUE_FAILURE.search(missing[0])

    def _shows(self, name: str, pattern: re.Pattern[str], response: ServerResponse) -> bool:
        """Whether the pattern of this name matches a response, and not only because a failure has the same fields."""
        if not pattern.search(response.text):
            return False
        if name not in self.outranked or not response.succeeded:
            return True
        if self.has_unseen_status(response):  # the file's pattern wins if it names that status
            return not pattern.search(remove_field(self.unseen_status, response.text))
        return not self.matches("failed", response)

    def is_refusal(self, response: ServerResponse) -> bool:
        """Whether the node says that it is not the leader."""
        return response.redirect is not None or self.matches("not_leader", response)


def quote_response(response: ServerResponse) -> str:
    """Return the beginning of a response, in quotes."""
    return repr(response.text[:_SHOWN_CHARACTERS])


class DescribedClient:
    """Reads and writes through ``node``. ``served_by`` is the node that received the last request.

    If the last result rests on a pattern, ``file_doubt`` quotes the response, and says how the file may misread it.
    """

    def __init__(self, protocol: ClientProtocol, node: Host, members: Mapping[Host, Words], timeout_s: float) -> None:
        self.served_by = node.name
        self.file_doubt = ""
        self._protocol = protocol
        self._node = node
        self._members = members
        self._timeout_s = timeout_s
        self._leader: Host | None = None
        self._trusted_until_s: dict[Host, float] = {}
        self._probes_by_read = False
        self._last_refuser: Host | None = None
        self._stays_at_node = False
        self._confirms_writes = False
        self._reads_at_own_node = protocol.only_leader_answers and protocol.has_local_reads
        self._channels: dict[str, Any] = {}
        self._id = 1 + secrets.randbelow(_MAX_CLIENT_ID)
        self._sequence = itertools.count(1)

    def read(self, key: str) -> Any:
        """Return the value in the response. A response that is not understood fails the read."""
        if self._reads_at_own_node and not self._stays_at_node:
            try:
                return self._read("get", key, at_own_node=True)
            except Definite as error:  # a node that runs and fails the read leaves reads to its leader
                self._reads_at_own_node = isinstance(error, NoConnection)
        return self._read("get", key)

    def read_local(self, key: str) -> Any:
        """Return the value in the store of the client's own node."""
        return self._read("local_get" if "local_get" in self._protocol.requests else "get", key, at_own_node=True)

    def _read(self, operation: str, key: str, *, at_own_node: bool = False) -> Any:
        try:
            if at_own_node:
                response = self._send(operation, self._node, self._make_words(key=key), self._timeout_s)
            else:
                response = self._request(operation, key=key)
        except Indefinite as error:
            raise Definite(str(error)) from error
        if self._protocol.is_refusal(response):
            raise Definite(self._quote(operation, response))

        # Each value is written with a mark that names its key, so it can be found in a response of any format.
        marks = find_marked(response.text.encode()) if self._protocol.is_success(response) else []
        for marked_key, value in marks:
            if marked_key == key.encode():
                return _parse_value(value)
        if self._protocol.is_missing(response):
            self._note_doubt(operation, response, "missing must not")
            return None
        if marks:
            # No client wrote this text, so the checkers report the read.
            other_key, value = marks[0]
            return f"the value {_parse_value(value)} of {other_key.decode(errors='replace')}"

        if self._protocol.is_success(response) and (broken := find_broken_mark(response.text)):
            return f"damaged: {broken}"

        self._leader = None
        if self._protocol.matches("missing", response) and self._protocol.has_unseen_status(response):
            raise Definite(self._report_status(operation, response))
        reason = f"{self._quote(operation, response)}, which has no value and matches neither missing nor not_leader"
        if self._protocol.is_success(response):  # the server may have invented a value
            self._keep_doubt(reason)
        raise Definite(reason)

    def write(self, key: str, value: Any) -> None:
        """Write the value, marked with its key."""
        self._require_success("put", self._request("put", key=key, value=mark_value(key, value)))
        self._await_applied(key, value)

    def confirm_writes(self) -> None:
        """See ``ConfirmedWrites``. This changes nothing unless the file has ``answers_before_commit``."""
        self._confirms_writes = self._protocol.answers_before_commit

    def _await_applied(self, key: str, value: Any) -> None:
        if not self._confirms_writes:
            return

        read = self.read_local if self._stays_at_node else self.read
        began_s = time.monotonic()
        while attempt(lambda: read(key))[0] != value:
            waited_s = time.monotonic() - began_s
            if waited_s > self._timeout_s:
                raise Indefinite(f"{self.served_by} accepted the write, but did not apply it in {self._timeout_s:g} s")
            time.sleep(min(waited_s, _LONGEST_POLL_S))  # the pauses double, because a test may block many writes

    def send_directly(self, operation: str, key: str, number: int = PROBE_VALUE) -> ServerResponse:
        """Send a request to the client's own node, and return the response without judging it."""
        value = mark_value(key, number)
        words = self._make_words(key=key, value=value, expected=value)
        return self._send(operation, self._node, words, self._timeout_s)

    def stay_at_node(self) -> None:
        """See ``OneNode``."""
        self._members = {self._node: self._members[self._node]}
        self._stays_at_node = True

    def close(self) -> None:
        """Close all channels."""
        while self._channels:
            self._channels.popitem()[1].close()

    def _quote(self, operation: str, response: ServerResponse) -> str:
        return f"{self.served_by} answered {operation} with {quote_response(response)}"

    def _note_doubt(self, operation: str, response: ServerResponse, duty: str) -> None:
        quoted = self._quote(operation, response)
        self.file_doubt = f"{quoted}: either the server is wrong, or the file's pattern {duty} match this"

    def _report_status(self, operation: str, response: ServerResponse) -> str:
        """Return why a response counts as failed although the file does not say so. The run keeps the first reason."""
        inferred = format_line("failed", self._protocol.other_status)
        reason = f"{self._quote(operation, response)}, which matches the inferred {inferred}"
        reason += ": set failed if this is a success"
        self._keep_doubt(reason)
        return reason

    def _keep_doubt(self, reason: str) -> None:
        if self._protocol.doubt_file is not None:
            with contextlib.suppress(OSError), self._protocol.doubt_file.open("x", encoding="utf-8") as file:
                file.write(reason)

    def _require_success(self, operation: str, response: ServerResponse) -> None:
        if self._protocol.is_acknowledgement(response):
            self._note_doubt(operation, response, "mismatch must" if operation == "cas" else "failed must")
            return
        self._leader = None
        self._trusted_until_s.clear()
        quoted = self._quote(operation, response)
        if self._protocol.is_success(response):
            raise Indefinite(self._report_status(operation, response))
        keys = "not_leader or mismatch" if operation == "cas" else "not_leader"
        raise Indefinite(f"{quoted}, which does not match {keys}")

    def _make_words(self, **data: str) -> Words:
        """Return the placeholders of the next operation: ``key`` gives ``{key}`` and ``{key_base64}``."""
        return {**_add_base64(**data), "client": self._id, "seq": next(self._sequence)}

    def _request(self, operation: str, **data: str) -> ServerResponse:
        """Send an operation. ``data`` fills its placeholders."""
        if self._protocol.only_leader_answers:
            return self._ask_leader(operation, self._make_words(**data))
        if operation == "get" or data["key"] == PROBE_KEY:
            return self._ask_in_turn(operation, self._make_words(**data))

        deadline_s = time.monotonic() + self._timeout_s
        node = self._node if self._stays_at_node else self._find_writer(data["key"])
        if (left_s := deadline_s - time.monotonic()) <= 0:
            raise Definite("the search for the leader took all the time, nothing was sent")
        return self._ask_once(operation, node, self._make_words(**data), left_s)

    def _send(self, operation: str, node: Host, words: Words, timeout_s: float) -> ServerResponse:
        self.served_by = node.name
        self.file_doubt = ""
        return self._protocol.requests[operation].send({**self._members[node], **words}, timeout_s, self._channels)

    def _ask_in_turn(self, operation: str, words: Words) -> ServerResponse:
        """Return the first response that is not a refusal, to a request that may be repeated."""
        _, response = self._try_nodes(partial(self._send, operation, words=words), operation)
        assert response is not None
        return response

    def _find_writer(self, key: str) -> Host:
        """Return the first node that does not refuse a probe. Raises Definite if all refuse.

        The probe is a write of the probe key, because followers may serve reads. A node that has just served a write
        needs none, because no other can have been elected since. But in a sharded system each key has its own leader,
        which only a read of that key finds. So the client changes to the other probe if a node passes the present one
        just after it has refused a write.
        """
        refuser, self._last_refuser = self._last_refuser, None
        node = self._probe_nodes(key)
        if node != refuser:
            return node
        self._probes_by_read = not self._probes_by_read
        return self._probe_nodes(key)

    def _probe_nodes(self, key: str) -> Host:
        if self._probes_by_read:
            operation, words = "get", self._make_words(key=key)
        else:
            operation, words = "put", self._make_words(key=PROBE_KEY, value=mark_value(PROBE_KEY, PROBE_VALUE))

        def probe(node: Host, timeout_s: float) -> ServerResponse | None:
            if not self._probes_by_read and time.monotonic() < self._trusted_until_s.get(node, 0.0):
                return None
            try:
                return self._send(operation, node, words, timeout_s * _PROBE_SHARE)
            except Indefinite:  # a leader that is slow or cut off gets the write too
                return None

        return self._try_nodes(probe, operation)[0]

    def _try_nodes(
        self, send: Callable[..., ServerResponse | None], operation: str
    ) -> tuple[Host, ServerResponse | None]:
        """Return the first node that does not refuse, and its response. The client's own node is always asked first."""
        deadline_s = time.monotonic() + self._timeout_s
        # Own node, last leader, then the others. Their random order keeps a paused node from blocking every client.
        # The node at which the last request failed comes last: a leader that is cut off would let each one time out.
        candidates = secrets.SystemRandom().sample(list(self._members), len(self._members))
        candidates.sort(key=lambda node: (node != self._node, node != self._leader, node.name == self.served_by))
        self._leader = None
        refusals: dict[str, str] = {}  # by the text of the response

        while candidates and (sent_s := time.monotonic()) < deadline_s:
            node = candidates.pop(0)
            try:
                response = send(node, timeout_s=deadline_s - sent_s)
            except Definite:
                if node == self._node:
                    raise
                continue
            if response is None or not self._protocol.is_refusal(response):
                self._leader = node
                return node, response

            refusals[response.text] = self._quote(operation, response)
            self._trusted_until_s.pop(node, None)
            # If the refusal redirects to a node, ask that one next.
            hint = response.redirect
            candidates.sort(key=lambda other: hint not in (other.address, other.name))

        self.served_by = self._node.name
        raise Definite(f"no leader: {'; '.join(refusals.values()) or 'the time was up'}")

    def _ask_leader(self, operation: str, words: Words) -> ServerResponse:
        """Ask only a node that has acknowledged a write, or the own one. Its refusal leaves the outcome unknown."""
        direct = replace(self._protocol, only_leader_answers=False)

        def connect_directly(node: Host) -> DescribedClient:
            return DescribedClient(direct, node, {node: self._members[node]}, self._timeout_s)

        known = self._node if self._stays_at_node else self._leader
        leader = known or find_writable_node(list(self._members), connect_directly)
        return self._ask_once(operation, leader, words, self._timeout_s)

    def _ask_once(self, operation: str, node: Host, words: Words, timeout_s: float) -> ServerResponse:
        """Send a request that must not be repeated. A deposed leader may refuse a write that it has appended."""
        self._leader = None  # if this request fails, the next one searches again
        self._trusted_until_s.clear()
        response = self._send(operation, node, words, timeout_s)
        if self._protocol.is_refusal(response):
            self._last_refuser = node
            raise Indefinite(self._quote(operation, response))
        self._leader = node
        self._trusted_until_s[node] = time.monotonic() + self._protocol.min_election_s
        return response


class DescribedCasClient(DescribedClient):
    """The client of a file that has the key ``cas``."""

    def cas(self, key: str, expected: Any, new: Any) -> None:
        if expected is None:
            raise Definite("this system's cas cannot create a key, nothing was sent")

        marked = mark_value(key, expected)
        response = self._request("cas", key=key, expected=marked, value=mark_value(key, new))
        if self._protocol.refuses_cas(response, marked):
            raise Definite(self._quote("cas", response), is_mismatch=True)
        self._require_success("cas", response)
        self._await_applied(key, new)


def _add_base64(**data: str) -> Words:
    return {**data, **{f"{name}_base64": base64.b64encode(text.encode()).decode() for name, text in data.items()}}


def _parse_value(content: bytes) -> Any:
    """Return the value of a mark. A damaged one is returned as text, which the checkers report."""
    try:
        return json.loads(content)
    except ValueError:
        return f"damaged: {content!r}"
