"""Remembers data that no protocol recognised. If it went to a checked server, it may have changed any key."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from raftmon.driver.histories.history import NEVER
from raftmon.driver.tools.captures.effects import TimedEffect

_MAX_ADDRESSES = 2000
_MAX_PER_ADDRESS = 100
_IN_FLIGHT_NS = 1_000_000_000  # how long a request from before the capture is assumed to take at most
_HARMLESS = re.compile(
    rb"(GET|HEAD) /\S* HTTP/1"
    rb"|(P[IO]NG\r\n|(UN)?SUB [^\n]*\n)+\Z"
    rb"|[a-z]{4}\n?\Z"  # ZooKeeper's four-letter words
    rb"|\x00\x00.[\x03\x04\x06\x07\x08][\x00\x01]\x00"  # control frames of HTTP/2
    rb"|\x00\Z",  # a keep-alive probe of TCP
    re.DOTALL,
)


@dataclass(slots=True)
class StrayRequest:
    """The time from unrecognised data to the next data in the other direction."""

    call_ns: int
    end_ns: int = NEVER
    effects: Sequence[TimedEffect] = ()  # once it is recorded


class StrayRequests:
    """Unrecognised requests by their receiver, which may turn out to be a server only later."""

    def __init__(self) -> None:
        self.by_receiver: dict[str, list[StrayRequest]] = {}
        self._start_ns = NEVER

    def note_request(self, receiver: str, payload: bytes, time_ns: int) -> StrayRequest | None:
        """Note unrecognised data. Return the request for the caller to end, or None if it changes no key."""
        return None if _HARMLESS.match(payload) else self._add(receiver, time_ns)

    def note_first_data(self, sender: str, time_ns: int, *, joined: bool) -> None:
        """Note a connection's first data, which may be the response to a request from before the capture."""
        self._start_ns = min(self._start_ns, time_ns)
        if joined and self._start_ns < time_ns < self._start_ns + _IN_FLIGHT_NS:
            self._add(sender, self._start_ns).end_ns = time_ns

    def _add(self, receiver: str, call_ns: int) -> StrayRequest:
        """Add and return a request. To bound the memory, forget the oldest receiver, and merge the newest requests."""
        requests = self.by_receiver.setdefault(receiver, [])
        if len(self.by_receiver) > _MAX_ADDRESSES:
            del self.by_receiver[next(iter(self.by_receiver))]
        if len(requests) >= _MAX_PER_ADDRESS:
            call_ns = min(call_ns, requests.pop().call_ns)  # one longer request covers both
        requests.append(StrayRequest(call_ns))
        return requests[-1]
