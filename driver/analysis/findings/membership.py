"""Detects members that are not where their peers expect them: hosts without a route, moved members, absent ones."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from dataclasses import replace
from urllib.parse import urlsplit

import numpy as np

from raftmon.driver.analysis.findings import remedies
from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.links import UNKNOWN_PEER, Link
from raftmon.driver.analysis.findings.rhythm import select_streams
from raftmon.driver.analysis.findings.series import Period, Series, merge_series
from raftmon.driver.analysis.findings.traffic import (
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    Note,
    Suspicion,
    Traffic,
    format_evidence,
)
from raftmon.driver.quantities import enumerated

_LINK_ADVICE = "Check `ip -s link` and the kernel's log on {}, and its port on the switch."
_UPDATE_ADVICE = f"Compare its address with its peer URL in `etcdctl member list`. {remedies.UPDATE_URL}"


def find_unreachable_hosts(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which ICMP said that there is no route to a member. Often no packet leaves for it at all."""
    gaps = {link: list(_list_routeless_periods(traffic, link)) for link in traffic.network.undelivered}
    for (source, target), found in gaps.items():
        for period, errors in found:
            fact = f"{source} gets the ICMP error that {target} cannot be reached ({format_evidence(errors)})"
            host = traffic.find_host(target)
            suspicion = Suspicion(
                Cause.UNREACHABLE,
                period,
                f"{target} is unreachable: its host is down or cut off. {fact}.",
                f"Check that the host of {target} is up. Run `ip route get {host}` and `ip neighbour show {host}` on "
                f"{source}.",
                (errors.first_packet,),
                target,
                (source, target),
                is_directed=False,
                evidence=fact,
            )

            # Several hosts rarely fail or return at the same moment.
            peers = [link for link in gaps if link[0] == source]
            alike = [link for link in peers if any(_coincides(traffic, period, other) for other, _ in gaps[link])]
            lasting = [link for link in peers if any(other.overlap_s(period) > 0 for other, _ in gaps[link])]
            if len(alike) == len(peers) > 1 or len(lasting) == len(peers) > 2:
                reason = f"{source} is cut off, for it loses all its peers at once: {fact}."
                suspicion = replace(suspicion, member=source, reason=reason, advice=_LINK_ADVICE.format(source))
            yield suspicion


def _list_routeless_periods(traffic: Traffic, link: Link) -> Iterator[tuple[Period, Series]]:
    """Yield the silences of a link's target in which its source got ICMP errors, and those errors."""
    heard = traffic.links[link[::-1]]
    for run in traffic.network.undelivered[link].during(traffic.period).split(np.inf, heard):
        last_s = max(float(heard.find_previous_s(run.time_s[:1])[0]), traffic.period.start_s)
        next_s = min(float(heard.find_next_s(run.time_s[-1:])[0]), traffic.period.end_s)
        if next_s - last_s >= KEEPALIVE_S or not heard:
            yield Period(last_s, next_s), run


def _coincides(traffic: Traffic, one: Period, other: Period) -> bool:
    """Whether two silences began or ended together, within the recording. Followers talk only in keepalives."""
    began = abs(one.start_s - other.start_s) < KEEPALIVE_S and one.start_s > traffic.period.start_s
    return began or (abs(one.end_s - other.end_s) < KEEPALIVE_S and one.end_s < traffic.period.end_s)


def find_own_outages(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a capture on a member of etcd has no packet, not even its peers' keepalives."""
    member = traffic.capture_point
    if member is None or not traffic.is_etcd or not traffic.rhythms:
        return
    packets = merge_series(traffic.links.values())
    for gap in packets.find_gaps(packets.period, KEEPALIVE_S) if packets else ():
        before, after = (Period(end_s - STALL_S, end_s + STALL_S) for end_s in gap)
        if all(sent.during(before) and sent.during(after) for sent in traffic.links.values()):
            packet = packets.during(Period(gap.end_s, np.inf)).first_packet
            fact = f"no packet reaches or leaves {member} before packet {packet}, although its peers keep sending"
            reason = f"the network of {member} is down, or its whole host stands still: {fact}."
            yield Suspicion(
                Cause.UNREACHABLE, gap, reason, _LINK_ADVICE.format(member), (packet,), member, evidence=fact
            )


def find_moved_members(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the members of etcd that dial a peer, while that peer dials another address or none."""
    if not traffic.is_etcd or traffic.period.length_s < RETRY_S or UNKNOWN_PEER in {end for end, _ in traffic.links}:
        return
    silent = [each for each in traffic.network.listeners if not traffic.signs_of_life[each]]
    callers = {link: calls for link in traffic.links if (calls := _select_one_sided_calls(traffic, link))}

    moved = set()
    for (host, urls), sighting in traffic.peer_urls.items():
        member = traffic.names.find(f"{host}:0", listens=False)
        stated = _find_stated_host(urls)
        is_answering = any(each not in silent and end.host == stated for each, end in traffic.network.listeners.items())
        if stated not in (None, host) and not is_answering and any(link[0] == member for link in callers):
            moved.add(member)
            former = traffic.names.find(f"{stated}:0", listens=True)
            fact = f"it sends from {host}, but states {urls} as its peer URL (packet {sighting.packet})"
            yield Suspicion(
                Cause.MOVED,
                traffic.period,
                f"{member} has moved: {fact}, and no peer reaches it there.",
                _UPDATE_ADVICE,
                (sighting.packet,),
                member,
                evidence=fact,
                former_name=former if former != member else "",
            )

    for link, calls in callers.items() if not traffic.network.has_strangers else ():
        old = [each for each in silent if (link[1], each) in traffic.links]
        if link[0] in moved:
            continue
        if old and link[0] not in traffic.network.listeners:
            yield _explain_move(traffic, link, calls, old)
        elif any(select_streams(traffic.network, link[::-1])):  # a peer that is starting serves no stream yet
            yield _explain_one_sided_calls(traffic, link, calls)


def _select_one_sided_calls(traffic: Traffic, link: Link) -> Series | None:
    """Return the packets on connections of a link's source, if they span the recording and the target opens none."""
    sent, received = traffic.links[link], traffic.links[link[::-1]]
    ports = traffic.network.ports
    if np.isin(received.port, ports).any() or traffic.network.undelivered.get(link[::-1]):
        return None
    responses = received[received.is_new_data & (received.wait_s < STALL_S)]
    if responses.count_ticks(STALL_S) < max(RETRY_S / 2, traffic.period.length_s / 3):
        return None
    return sent if responses.period.length_s >= 0.7 * traffic.period.length_s else None


def _find_stated_host(urls: str) -> str | None:
    """Return the address in a peer URL. None if it is a name, or if there are several."""
    try:
        return None if "," in urls else str(ipaddress.ip_address(urlsplit(urls).hostname or ""))
    except ValueError:
        return None


def _describe_calls(link: Link, calls: Series) -> str:
    return f"{link[0]} keeps connections to {link[1]} (packet {calls.first_packet}), but gets none from {link[1]}"


def _explain_move(traffic: Traffic, link: Link, calls: Series, old: list[str]) -> Suspicion:
    """Explain a member that nobody dials, given the addresses that its peer dials without a response."""
    member = link[0]
    fact = _describe_calls(link, calls)
    return Suspicion(
        Cause.MOVED,
        traffic.period,
        f"{' or '.join(old)} has probably moved to {member}: {fact}, which dials {enumerated(old)} in vain.",
        _UPDATE_ADVICE,
        (calls.first_packet,),
        member,
        evidence=fact,
        former_name=old[0],
    )


def _explain_one_sided_calls(traffic: Traffic, link: Link, calls: Series) -> Suspicion:
    member, peer = link
    fact = _describe_calls(link, calls)

    # If another peer dials the member, or the peer dials nobody, the member's address is not at fault.
    dialling = {each for each, sent in traffic.links.items() if np.isin(sent.port, traffic.network.ports).any()}
    is_dialled = any(target == member for _, target in dialling)
    if is_dialled or (peer == traffic.capture_point and all(source != peer for source, _ in dialling)):
        return Suspicion(
            Cause.UNRESOLVED,
            traffic.period,
            f"{fact}. Either {peer} cannot resolve the names in the peer URLs, or a firewall drops its connections.",
            f"Run `getent hosts NAME` on {peer} with the names in `etcdctl member list`, and search its log for "
            '"dial tcp".',
            (calls.first_packet,),
            peer,
            link[::-1],
            alternatives=(Cause.REFUSED,),
            evidence=fact,
        )
    return Suspicion(
        Cause.MOVED,
        traffic.period,
        f"{fact}. Either its peer URL has a wrong address or a name that {peer} cannot resolve, or a firewall drops "
        "these connections.",
        f"Look up the peer URL of {member} with `etcdctl member list`, and connect to it from {peer}.",
        (calls.first_packet,),
        member,
        link[::-1],
        alternatives=(Cause.UNRESOLVED, Cause.REFUSED),
        evidence=fact,
    )


def find_missing_members(traffic: Traffic) -> Iterator[Suspicion | Note]:
    """Yield the members that the user named and that have no packet. In etcd, all members talk to each other."""
    missing = {name: address for name, address in traffic.named.items() if name not in traffic.short_names}
    sees_all = traffic.is_etcd or traffic.capture_point in traffic.find_leaders(traffic.period)
    for name, address in missing.items():
        fact = f"no packet is from or to {address}, the address that --node gives for {name}"
        if not sees_all or traffic.period.length_s < 2 * STALL_S:
            yield Note(f"{fact}.")
            continue
        yield Suspicion(
            Cause.MISSING,
            traffic.period,
            f"{fact}. Its host is down or cut off, it is not a member, or the address is wrong.",
            "Check the address with `etcdctl member list`, and that the host is up. Capture with `-i any` and "
            "`or icmp or icmp6` to see the errors that its peers get.",
            (),
            name,
        )
