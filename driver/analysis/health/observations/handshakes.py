"""Detects connections that are accepted and then fail: certificates, TLS settings, rejections and dead backends."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.payloads import Content
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.members.roster import PAIR_S, Link
from raftmon.driver.analysis.health.observations.attempts import Attempts, End, classify_attempts
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_REDIALS_PER_S = 1.25  # etcd dials a rejected stream again at once. A healthy member opens a connection every 4 s
_MIN_FAILURES = 4  # a restart breaks fewer
_MISMATCHES = {
    End.NOT_TLS: Sign.ANSWERS_IN_HTTP,
    End.ONLY_TLS: Sign.ANSWERS_IN_TLS,
    End.HELLO_REJECTED: Sign.HELLO_REJECTED,
}


class _Objection(NamedTuple):
    """The handshakes of a link in which ``judge`` rejected the certificate of ``owner``."""

    judge: str
    owner: str
    link: Link
    attempts: Attempts


def find_failed_handshakes(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which a link's new connections were accepted, and ended in the same way at once."""
    objections = []
    for link in traffic.links:
        dialler, listener = link
        attempts = classify_attempts(traffic, link)
        for end, sign in _MISMATCHES.items():
            for run in _find_runs(attempts, end):
                yield Observation(sign, run.period, run.cite(), link=link)
        for run in _find_runs(attempts, End.UNANSWERED):
            yield _classify_hang_ups(traffic, link, run)
        objections += [_Objection(dialler, listener, link, run) for run in _find_runs(attempts, End.LISTENER_REJECTED)]
        objections += [_Objection(listener, dialler, link, run) for run in _find_runs(attempts, End.DIALLER_REJECTED)]
    yield from _classify_objections(traffic, objections)


def _find_runs(attempts: Attempts, end: End) -> Iterator[Attempts]:
    """Yield the periods in which most connections ended in this way."""
    for run in attempts[attempts.end == end].split(2 * RETRY_S):
        ended = np.count_nonzero(attempts.during(run.period).end != End.OPEN)
        if len(run) >= max(_MIN_FAILURES, ended / 2) and run.period.length_s >= KEEPALIVE_S:
            yield run


def _classify_objections(traffic: PeerTraffic, objections: list[_Objection]) -> Iterator[Observation]:
    """Yield an observation for each link on which a certificate is rejected. It names the owner, unless both object."""
    pairs = {(each.judge, each.owner) for each in objections}
    is_general = len(traffic.members) > 1 and {each.owner for each in objections} >= set(traffic.members)
    for judge, owner, link, run in objections:
        period = Interval(run.period.start_s, min(float(run.closed_s.max()), traffic.period.end_s))
        if (owner, judge) not in pairs:
            sign = Sign.SERVER_CERTIFICATE_REJECTED if owner == link[1] else Sign.CLIENT_CERTIFICATE_REJECTED
            yield Observation(sign, period, run.cite(), member=owner, link=link)
        else:
            others = tuple(traffic.members) if is_general else ()
            sign = Sign.MUTUAL_CERTIFICATE_REJECTION
            yield Observation(sign, period, run.cite(), link=link, is_directed=False, others=others)


def _classify_hang_ups(traffic: PeerTraffic, link: Link, run: Attempts) -> Observation:
    """Classify connections that are closed without a response. Whether the listener sends anything else decides."""
    listener = link[1]
    inner = run.period.widen(-STALL_S)
    sent = traffic.links[link].during(inner)
    on_its_connections = sent.is_new_data & (sent.wait_s < STALL_S) & ~np.isin(sent.port, traffic.network.ports)
    life = traffic.signs_of_life[listener].during(inner) or sent[on_its_connections]
    if not life:
        return Observation(Sign.HANGS_UP_IN_SILENCE, run.period, run.cite(), member=listener, link=link)

    is_plain = traffic.is_etcd and np.any(run.content == Content.HTTP_REQUEST)
    sign = Sign.HANGS_UP_ON_HTTP if is_plain else Sign.HANGS_UP_WHILE_RUNNING
    return Observation(sign, run.period, run.cite(), member=listener, link=link, proof=life.first_packet)


def find_ignored_requests(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members that answered no new connection, while their old ones worked."""
    for link, sent in traffic.links.items():
        received = traffic.links[link[::-1]]
        if np.any(sent.is_repeat & (sent.size > 0) & (sent.wait_s > STALL_S)) or received.missing_bytes.any():
            continue  # the responses may be lost
        attempts = classify_attempts(traffic, link)
        is_ignored = attempts.end == End.IGNORED
        for run in attempts[is_ignored].split(2 * RETRY_S, attempts[~is_ignored]):
            period = Interval(run.period.start_s, float(run.closed_s.max()))
            back = received.during(period)
            life = back[back.is_new_data]
            is_running = not life.find_gaps(period, KEEPALIVE_S)
            if len(run) > 1 and period.length_s >= RETRY_S and is_running:
                yield Observation(
                    Sign.NEVER_RESPONDS, period, run.cite(), member=link[1], link=link, proof=life.first_packet
                )


def find_hidden_rejections(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which one connection after another was closed after its first response."""
    for link in traffic.links:
        attempts = classify_attempts(traffic, link)
        for run in attempts[attempts.end == End.ANSWERED].split(KEEPALIVE_S):
            if run.period.length_s >= 2 * KEEPALIVE_S and len(run) >= _REDIALS_PER_S * run.period.length_s:
                yield Observation(Sign.HANGS_UP_AFTER_RESPONSE, run.period, run.cite(), link=link)


def find_unknown_callers(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members whose streams a peer turns down under TLS, and which that peer never dials.

    A removed member asks for its two streams at once, exits at the response, and is started again.
    """
    for (member, peer), sent in traffic.links.items():
        is_served = any(each.data.period.length_s > STALL_S for each in traffic.streams[peer, member])
        if is_served or traffic.is_dialled((peer, member)) or not sent.is_dial.any():
            continue
        attempts = classify_attempts(traffic, (member, peer))
        is_paired = np.diff(attempts.time_s, prepend=-np.inf) < PAIR_S
        refused = attempts[attempts.end == End.ANSWERED]
        if np.any(attempts.end == End.REFUSED):
            continue  # the peer is the one that keeps ending
        if refused.count_ticks(STALL_S) >= 2 and attempts[is_paired].count_ticks(STALL_S) >= 2:
            yield Observation(Sign.UNKNOWN_CALLER, attempts.period, refused.cite(), member=member, link=(member, peer))
