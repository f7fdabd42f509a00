"""Detects connections that are accepted and fail at once: certificates, TLS settings, rejections and dead backends.

TLS hides what the ends say, but not how far they get. The dialler sends its hello, the listener its certificate, the
dialler its own certificate and a request, and the listener a response. Whoever sends only an alert has objected.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import IntEnum, auto

import numpy as np

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.links import Link
from raftmon.driver.analysis.findings.payloads import Content
from raftmon.driver.analysis.findings.rhythm import select_streams
from raftmon.driver.analysis.findings.series import Column, Period, Series, group_rows
from raftmon.driver.analysis.findings.tcp import Segments
from raftmon.driver.analysis.findings.traffic import (
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    Suspicion,
    Traffic,
    format_evidence,
)
from raftmon.monitor.packets.view import FIN, RST

_ALERT_BYTES = 64  # at most; with the message that switches to encryption
_NO_RESPONSE_BYTES = 120  # at most: the end of a handshake of TLS 1.2 and an alert. An HTTP response is longer
_RESPONSE_BYTES = 500  # at most, for one
_UPLOAD_BYTES = 10_000
_BRIEF_S = 2.0
_UPLOADS_WITHIN_S = 120.0
_REDIALS_PER_S = 1.25  # etcd dials a rejected stream again at once. A healthy member opens a connection every 4 s
_PAIR_S = 0.03
_MIN_FAILURES = 4
_LOG_ADVICE = 'Search the logs of both for "rejected connection".'


class End(IntEnum):
    """How far a connection got."""

    OPEN = 0  # it lasted, or nothing is known
    REFUSED = auto()  # it was not accepted
    ANSWERED = auto()  # closed soon after a response
    UPLOAD = auto()  # the dialler sent one large request, such as a snapshot
    UNANSWERED = auto()  # the listener closed it without a byte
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


class _Side:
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
        self.closed_first = np.zeros(len(flows), bool)
        self.closed_first[select(sent.has(FIN | RST) & (sent.time_s == sent.closed_s))[1]] = True

    def measure_turn(self, after_s: Column) -> tuple[Column, Column]:
        """Return for each connection when this end first sent data after a time, and how many bytes from then on."""
        is_later = self._time_s >= after_s[self._connection]
        first_s = np.full(self._count, np.inf)
        np.minimum.at(first_s, self._connection[is_later], self._time_s[is_later])
        return first_s, np.bincount(self._connection, self._size * is_later, self._count)


def classify_attempts(traffic: Traffic, link: Link) -> Attempts:
    """Return the connections that a link's source opened, and how far each got."""
    sent = traffic.links[link]
    dials = sent[sent.is_dial & sent.is_new]
    is_brief = dials.closed_s - dials.time_s < _BRIEF_S + 4 * traffic.measure_network_s(link, traffic.period)
    dialler = _Side(sent, dials.flow)
    listener = _Side(traffic.links[link[::-1]], dials.flow ^ 1)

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
        End.OPEN: (asked == 0) | (answered == 0),
        End.NOT_TLS: is_tls & (listener.content == Content.HTTP_RESPONSE),
        End.ONLY_TLS: (dialler.content == Content.HTTP_REQUEST) & (listener.content == Content.TLS_ALERT),
        End.HELLO_REJECTED: is_tls & (listener.content == Content.TLS_ALERT),
        End.UPLOAD: has_certificate & (requested >= _UPLOAD_BYTES) & (responded <= _RESPONSE_BYTES),
        End.LISTENER_REJECTED: has_certificate & (requested > 0) & (requested <= _ALERT_BYTES) & is_brief,
        End.DIALLER_REJECTED: has_certificate & (requested > 0) & (responded <= _NO_RESPONSE_BYTES) & has_objected,
        End.ANSWERED: is_brief,
    }
    end = np.select(list(conditions.values()), list(map(int, conditions)), End.OPEN)
    return Attempts(dials.time_s, dials.packet, end, dials.closed_s, dialler.content)


def find_failed_handshakes(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a link's new connections were accepted, and ended in the same way at once."""
    failures = [
        (link, End(end), run)
        for link in traffic.links
        for end, run in _find_runs(traffic, classify_attempts(traffic, link))
    ]
    yield from _explain_certificates(traffic, failures)
    for link, end, run in failures:
        if end is End.UNANSWERED:
            yield _explain_silence(traffic, link, run)
        elif end is End.ANSWERED:
            yield _explain_rejection(traffic, link, run)
        elif end is End.UPLOAD:
            yield _explain_uploads(link, run)
        elif end in (End.NOT_TLS, End.ONLY_TLS, End.HELLO_REJECTED):
            yield _explain_mismatch(traffic, link, end, run)


def find_unknown_callers(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the members whose streams a peer turns down under TLS, and which that peer never dials.

    A removed member asks for its two streams at once, exits at the response, and is started again.
    """
    for (member, peer), sent in traffic.links.items() if traffic.is_encrypted and traffic.is_etcd else ():
        is_dialled = np.isin(traffic.links[peer, member].port, traffic.network.ports).any()
        if (
            is_dialled
            or not sent.is_dial.any()
            or any(each.period.length_s > STALL_S for each in select_streams(traffic.network, (peer, member)))
        ):
            continue
        attempts = classify_attempts(traffic, (member, peer))
        is_paired = np.diff(attempts.time_s, prepend=-np.inf) < _PAIR_S
        refused = attempts[attempts.end == End.ANSWERED]
        if np.any(attempts.end == End.REFUSED):
            continue  # the peer is the one that keeps ending
        if refused.count_ticks(STALL_S) >= 2 and attempts[is_paired].count_ticks(STALL_S) >= 2:
            fact = (
                f"{peer} answers the requests of {member} and closes the connection ({format_evidence(refused)}), and "
                f"never dials {member}"
            )
            yield Suspicion(
                Cause.REMOVED_MEMBER,
                attempts.period,
                f"{member} was removed, or belongs to another cluster: {fact}.",
                f'Look for {member} in `etcdctl member list` of {peer}, and search its log for "removed" and '
                '"mismatch".',
                (refused.first_packet,),
                member,
                (member, peer),
                alternatives=(Cause.CLUSTER_ID,),
                evidence=fact,
                symptom="was not accepted as a member by {peer}",
            )


def _find_runs(traffic: Traffic, attempts: Attempts) -> Iterator[tuple[int, Attempts]]:
    for end, rows in group_rows(attempts.end):
        if end == End.ANSWERED and traffic.is_encrypted:  # without TLS, the response itself is read
            for run in attempts[rows].split(KEEPALIVE_S):
                if run.period.length_s >= 2 * KEEPALIVE_S and len(run) >= _REDIALS_PER_S * run.period.length_s:
                    yield end, run
        elif end == End.UPLOAD and traffic.is_etcd:
            runs = attempts[rows].split(_UPLOADS_WITHIN_S)
            yield from ((end, run) for run in runs if run.count_ticks(STALL_S) >= 3)
        elif end > End.UPLOAD:
            for run in attempts[rows].split(2 * RETRY_S):
                ended = np.count_nonzero(attempts.during(run.period).end != End.OPEN)
                is_usual = len(run) >= max(_MIN_FAILURES, ended / 2)
                if is_usual and run.period.length_s >= KEEPALIVE_S:
                    yield end, run


def _explain_certificates(traffic: Traffic, failures: list[tuple[Link, End, Attempts]]) -> Iterator[Suspicion]:
    """Yield a suspicion for each link on which a certificate is rejected. It names the owner, unless both object."""
    rejections = [
        (link if end is End.LISTENER_REJECTED else link[::-1], link, run)
        for link, end, run in failures
        if end in (End.LISTENER_REJECTED, End.DIALLER_REJECTED)
    ]
    objections = {pair for pair, *_ in rejections}
    is_general = len(traffic.members) > 1 and {owner for _, owner in objections} >= set(traffic.members)
    for (judge, owner), link, run in rejections:
        fact = f"TLS handshakes from {link[0]} to {link[1]} fail ({format_evidence(run)})"
        endpoint = traffic.network.listeners.get(owner) or traffic.network.listeners[link[1]]
        host = f"[{endpoint.host}]" if ":" in endpoint.host else endpoint.host
        advice = (
            f"Run `openssl s_client -connect {host}:{endpoint.port} </dev/null | openssl x509 -noout -dates -issuer "
            f"-ext subjectAltName,extendedKeyUsage`. Compare the result with the peer URL of {owner}, and with the "
            f"clock and the trusted authority of {judge}. {_LOG_ADVICE}"
        )
        period = Period(run.period.start_s, min(float(run.closed_s.max()), traffic.period.end_s))
        suspicion = Suspicion(Cause.CERTIFICATE, period, "", advice, (run.first_packet,), link=link, evidence=fact)
        if (owner, judge) not in objections:
            why = "It is expired, of another authority, or for another name or address."
            if owner != link[1]:
                why = (
                    "It is expired, of another authority, not meant for clients, or not for the address from which "
                    "the connections arrive, as behind NAT."
                )
            yield replace(suspicion, member=owner, reason=f"{fact}: {judge} rejects the certificate of {owner}. {why}")
        elif is_general:
            odd = traffic.capture_point or "each member"
            why = f"Either all have expired, or {odd} has another authority or a wrong clock."
            reason = f"{fact}: the certificate of every member is rejected. {why}"
            symptom = "had their certificates rejected"
            yield replace(suspicion, reason=reason, is_directed=False, symptom=symptom, others=tuple(traffic.members))
        else:
            why = "They have different authorities, or both have expired."
            yield replace(suspicion, reason=f"{fact}: each rejects the other's certificate. {why}", is_directed=False)


def _explain_mismatch(traffic: Traffic, link: Link, end: End, run: Attempts) -> Suspicion:
    dialler, listener = link
    if end is End.HELLO_REJECTED:
        what = f"{listener} answers the first message of TLS from {dialler} with an alert"
        why = "They have no version or cipher in common, or it cannot load its certificate."
        advice = f"Compare --tls-min-version, --tls-max-version and --cipher-suites of both. {_LOG_ADVICE}"
    else:
        spoken, heard = ("HTTPS", "plain HTTP") if end is End.NOT_TLS else ("plain HTTP", "HTTPS")
        what = f"{dialler} speaks {spoken} to {listener}, which answers in {heard}"
        why = "Their schemes differ."
        advice = _advise_on_schemes(traffic, listener)
    fact = f"{what} ({format_evidence(run)})"
    return Suspicion(Cause.TLS_MISMATCH, run.period, f"{fact}. {why}", advice, (run.first_packet,), link=link)


def _advise_on_schemes(traffic: Traffic, listener: str) -> str:
    return (
        f"Compare the scheme of {traffic.network.listeners[listener]} in `etcdctl member list` with "
        f"--listen-peer-urls of {listener}."
    )


def _explain_silence(traffic: Traffic, link: Link, run: Attempts) -> Suspicion:
    """Explain connections that are closed without a response. Whether the listener sends anything else decides."""
    dialler, listener = link
    fact = (
        f"connections from {dialler} to {listener} are accepted and closed at once, without a response "
        f"({format_evidence(run)})"
    )
    advice = f"Check whether the server runs on {listener}, and what listens on {traffic.network.listeners[listener]}."
    suspicion = Suspicion(Cause.DEAD, run.period, "", advice, (run.first_packet,), listener, link, evidence=fact)
    is_plain = bool(np.any(run.content == Content.HTTP_REQUEST))

    inner = run.period.widen(-STALL_S)
    sent = traffic.links[link].during(inner)
    on_its_connections = sent.is_new_data & (sent.wait_s < STALL_S) & ~np.isin(sent.port, traffic.network.ports)
    life = traffic.signs_of_life[listener].during(inner) or sent[on_its_connections]
    if not life:
        why = "It is down behind a proxy, or a published port, that still listens."
        return replace(suspicion, reason=f"{fact}, and {listener} sends nothing. {why}")

    reason = f"{fact}, although {listener} is running (packet {life.first_packet})."
    if is_plain and traffic.is_etcd:
        return replace(
            suspicion,
            cause=Cause.TLS_MISMATCH,
            reason=f"{reason} Either it expects HTTPS and gets plain HTTP, or a proxy in front of it cannot reach it.",
            advice=f"{_advise_on_schemes(traffic, listener)} {_LOG_ADVICE}",
            alternatives=(Cause.REJECTED,),
        )
    return replace(suspicion, cause=Cause.REJECTED, reason=f"{reason} A proxy in front of it may not reach it.")


def _explain_uploads(link: Link, run: Attempts) -> Suspicion:
    sender, member = link
    fact = f"{sender} begins one large transfer to {member} after another ({format_evidence(run)})"
    return Suspicion(
        Cause.SNAPSHOT,
        run.period,
        f"the snapshot for {member} does not complete: {fact}, and only snapshots are sent that way.",
        f"Check the bandwidth and any proxy's limits on this path, and the free disk space of {member}.",
        (run.first_packet,),
        member,
        link,
    )


def _explain_rejection(traffic: Traffic, link: Link, run: Attempts) -> Suspicion:
    dialler, listener = link
    fact = f"connections from {dialler} to {listener} are accepted and closed at once ({format_evidence(run)})"
    return Suspicion(
        Cause.REJECTED,
        run.period,
        f"{fact}. The certificates are accepted, and TLS hides the response: the cluster ID or the version differs, "
        "or one is not a member of the other's cluster.",
        'Search the logs of both for "mismatch" and "removed", and compare their `etcdctl member list`.',
        (run.first_packet,),
        link=link,
        alternatives=(Cause.CLUSTER_ID, Cause.VERSION),
        evidence=fact,
    )
