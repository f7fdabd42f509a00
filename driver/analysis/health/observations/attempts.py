"""Works out how far each new connection got.

TLS hides what the ends say, but not how far they get. The dialler sends its hello, the listener its certificate, the
dialler its own certificate and a request, and the listener a response. An end that sends only an alert objects.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum, auto

import numpy as np

from raftmon.driver.analysis.health.columns.payloads import Content
from raftmon.driver.analysis.health.columns.series import Column, Series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.visibility.timing import STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.monitor.packets.view import FIN, RST

UPLOAD_BYTES = 10_000
"""More than a certificate and a request."""
_ALERT_BYTES = 64  # at most; with the message that switches to encryption
_NO_RESPONSE_BYTES = 120  # at most: the end of a handshake of TLS 1.2 and an alert. An HTTP response is longer
_RESPONSE_BYTES = 500  # at most, for one
_BRIEF_S = 2.0  # beyond four round trips. A timeout of etcd takes longer


class End(IntEnum):
    """How far a connection got."""

    OPEN = 0  # it lasted, or nothing is known
    REFUSED = auto()  # it was not accepted
    ANSWERED = auto()  # closed soon after a response
    UPLOAD = auto()  # the dialler sent one large request, such as a snapshot
    UNANSWERED = auto()  # the listener closed it without a byte
    IGNORED = auto()  # the listener sent no byte until the dialler gave up
    NOT_TLS = auto()  # the listener answered a hello of TLS with HTTP
    ONLY_TLS = auto()  # the listener answered HTTP with an alert
    HELLO_REJECTED = auto()
    LISTENER_REJECTED = auto()  # the dialler gave up when it had the listener's certificate
    DIALLER_REJECTED = auto()  # the listener gave up when it had the dialler's certificate


@dataclass(frozen=True)
class Attempts(Series):
    """The connections of a link, at the time of their SYN."""

    end: Column  # see ``End``
    closed_s: Column
    content: Column  # of the dialler's first payload


class _SentByEnd:
    """What one end sent on each of some connections."""

    def __init__(self, sent: Segments, flows: Column) -> None:
        self._count = len(flows)
        order = np.argsort(flows)

        def select(rows: Column) -> tuple[Column, Column]:
            rows = np.flatnonzero(rows & np.isin(sent.flow, flows))
            return rows, order[flows[order].searchsorted(sent.flow[rows])]

        rows, self._connection = select(sent.is_new_data)
        self._time_s = sent.time_s[rows]
        self._size = sent.size[rows]
        opened, first = np.unique(self._connection, return_index=True)
        self.content = np.zeros(len(flows), np.uint8)
        self.content[opened] = sent.content[rows[first]]
        self.is_delivered = np.zeros(len(flows), bool)  # its first payload
        self.is_delivered[opened] = sent.wait_s[rows[first]] < STALL_S
        self.closed_first = np.zeros(len(flows), bool)
        self.closed_first[select(sent.has(FIN | RST) & (sent.time_s == sent.closed_s))[1]] = True

    def measure_turn(self, after_s: Column) -> tuple[Column, Column]:
        """Return for each connection when this end first sent data after a time, and how many bytes from then on."""
        is_later = self._time_s >= after_s[self._connection]
        first_s = np.full(self._count, np.inf)
        np.minimum.at(first_s, self._connection[is_later], self._time_s[is_later])
        return first_s, np.bincount(self._connection, self._size * is_later, self._count)


def classify_attempts(traffic: PeerTraffic, link: Link) -> Attempts:
    """Return the connections that a link's source opened, and how far each got."""
    sent = traffic.links[link]
    dials = sent[sent.is_dial & sent.is_new]
    is_brief = dials.closed_s - dials.time_s < _BRIEF_S + 4 * traffic.measure_network_s(link, traffic.period)
    dialler = _SentByEnd(sent, dials.flow)
    listener = _SentByEnd(traffic.links[link[::-1]], dials.flow ^ 1)

    hello_s, asked = dialler.measure_turn(dials.time_s)
    certificate_s, answered = listener.measure_turn(hello_s)
    request_s, requested = dialler.measure_turn(certificate_s)
    response_s, responded = listener.measure_turn(request_s)

    is_tls = dialler.content == Content.TLS_HANDSHAKE
    has_certificate = is_tls & (listener.content == Content.TLS_HANDSHAKE)
    # An objection comes at once. An end that closes later has timed out, or its process has ended.
    has_objected = is_brief & ((response_s <= dials.closed_s) | listener.closed_first)
    conditions = {
        End.REFUSED: np.isinf(dials.acked_s),
        End.UNANSWERED: (answered == 0) & listener.closed_first & is_brief,
        End.IGNORED: (asked > 0) & (answered == 0) & dialler.closed_first & dialler.is_delivered,
        End.OPEN: (asked == 0) | (answered == 0),
        End.NOT_TLS: is_tls & (listener.content == Content.HTTP_RESPONSE),
        End.ONLY_TLS: (dialler.content == Content.HTTP_REQUEST) & (listener.content == Content.TLS_ALERT),
        End.HELLO_REJECTED: is_tls & (listener.content == Content.TLS_ALERT),
        End.UPLOAD: has_certificate & (requested >= UPLOAD_BYTES) & (responded <= _RESPONSE_BYTES),
        End.LISTENER_REJECTED: has_certificate & (requested > 0) & (requested <= _ALERT_BYTES) & is_brief,
        End.DIALLER_REJECTED: has_certificate & (requested > 0) & (responded <= _NO_RESPONSE_BYTES) & has_objected,
        End.ANSWERED: is_brief,
    }
    end = np.select(list(conditions.values()), list(map(int, conditions)), End.OPEN)
    return Attempts(dials.time_s, dials.packet, end, dials.closed_s, dialler.content)
