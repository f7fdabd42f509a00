"""Reads what the first bytes of a TCP payload show, and what etcd's HTTP messages state in passing."""

from __future__ import annotations

import contextlib
import re
from datetime import datetime
from enum import IntEnum

import numpy as np

from raftmon.driver.analysis.health.columns.series import Column
from raftmon.monitor.packets.link_layer import CapturedPacket

_PROBE_TIME = re.compile(rb'\{"OK":true,"Now":"([^"]{20,40})"')  # etcd's response to GET /raft/probing
_LEARNER = re.compile(rb'"id":(\d{1,20}),"peerURLs":\[[^]]{0,500}\],"isLearner":true')  # and to GET /members
_BEGINNING = re.compile(rb"[\x15-\x17]\x03[\x00-\x03]|GET (?=/)|POST(?= /)|HTTP(?=/1)")


class Content(IntEnum):
    """What a payload begins with."""

    OTHER = 0
    TLS_ALERT = 21  # these are the content types of RFC 8446, section 5.1
    TLS_HANDSHAKE = 22
    TLS_DATA = 23
    HTTP_REQUEST = 30
    HTTP_RESPONSE = 31
    NO_ROUTE = 40  # not a packet of the connection, but an ICMP error that quotes one


def classify_payloads(first_word: Column, size: Column) -> Column:
    """Return the ``Content`` of payloads, given their first four bytes as a number."""
    content = np.zeros(len(first_word), np.uint8)
    record_type = first_word >> 24
    is_record = (first_word >> 10 & 0x3FFF == 0x0300 >> 2) & (record_type >= 21) & (record_type <= 23)
    content[is_record] = record_type[is_record]
    content[(first_word == int.from_bytes(b"GET ")) | (first_word == int.from_bytes(b"POST"))] = Content.HTTP_REQUEST
    content[first_word == int.from_bytes(b"HTTP")] = Content.HTTP_RESPONSE
    content[size <= 0] = Content.OTHER
    return content


def read_age_s(response: CapturedPacket) -> float:
    """Return the time since the wall-clock time that the response to a probe states. NaN for any other response."""
    if stated := _PROBE_TIME.search(response.data):
        with contextlib.suppress(ValueError):
            return response.time_ns / 1e9 - datetime.fromisoformat(stated[1].decode()).timestamp()
    return np.nan


def read_learners(response: CapturedPacket) -> list[str]:
    """Return the hexadecimal IDs of the learners in a member list."""
    return [f"{int(ident):x}" for ident in _LEARNER.findall(response.data)]


def blank_payload(payload: bytes) -> bytes:
    """Return a payload with zeros for all that this module does not read, so that its diagnosis stays the same."""
    blank = bytearray(len(payload))
    beginning = _BEGINNING.match(payload)
    if beginning is None:
        return bytes(blank)

    kept = [beginning]
    if beginning[0] == b"HTTP":
        kept += [*_PROBE_TIME.finditer(payload), *_LEARNER.finditer(payload)]
    for match in kept:
        blank[match.start() : match.end()] = payload[match.start() : match.end()]
    return bytes(blank)
