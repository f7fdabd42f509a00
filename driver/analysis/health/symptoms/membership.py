"""Detects members that are not where their peers expect them: moved members, and absent ones."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from urllib.parse import urlsplit

import numpy as np

from raftmon.driver.analysis.health.columns.series import Citation, Series
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.sight import Sight
from raftmon.driver.analysis.health.visibility.timing import RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_LASTING_SHARE = 0.7  # of the recording. For a shorter time, a peer that is starting dials nobody


def find_moved_members(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the members of etcd that dial a peer, while that peer dials another address or none."""
    if traffic.period.length_s < RETRY_S or UNKNOWN_PEER in {end for end, _ in traffic.links}:
        return
    silent = [each for each in traffic.network.listeners if not traffic.signs_of_life[each]]
    for link in traffic.links:
        calls = _select_one_sided_calls(traffic, link)
        if not calls:
            continue
        member, peer = link
        old = [each for each in silent if (peer, each) in traffic.links]
        if stated := _find_stated_move(traffic, member, silent):
            yield stated
        elif old and member not in traffic.network.listeners:
            yield Symptom(
                Sign.OTHER_ADDRESS_DIALLED,
                traffic.period,
                calls.cite(),
                member=member,
                peers=(peer,),
                former_name=old[0],
            )
        elif traffic.streams[peer, member]:  # a peer that is starting serves no stream yet
            yield _classify_one_sided_calls(traffic, link, calls)


def _find_stated_move(traffic: PeerTraffic, member: str, silent: list[str]) -> Symptom | None:
    """Return the request in which a member states another address than its own, if nobody answers there."""
    roster = traffic.network.roster
    answering = {end.host for each, end in traffic.network.listeners.items() if each not in silent}
    for (host, urls), sighting in traffic.peer_urls.items():
        stated = _find_stated_host(urls)
        if stated and roster.name_host(host) == member and stated not in (host, *answering):
            former = roster.name_host(stated)
            return Symptom(
                Sign.STATES_OTHER_ADDRESS,
                traffic.period,
                Citation(sighting.packet),
                member=member,
                stated=stated,
                former_name=former if former != member else "",
            )
    return None


def _select_one_sided_calls(traffic: PeerTraffic, link: Link) -> Series | None:
    """Return the packets on connections of a link's source, if they span the recording and the target opens none."""
    sent, received = traffic.links[link], traffic.links[link[::-1]]
    ports = traffic.network.ports
    if np.isin(received.port, ports).any() or traffic.network.undelivered.get(link[::-1]):
        return None
    responses = received[received.is_new_data & (received.wait_s < STALL_S)]
    if responses.count_ticks(STALL_S) < max(RETRY_S / 2, traffic.period.length_s / 3):
        return None
    return sent if responses.period.length_s >= _LASTING_SHARE * traffic.period.length_s else None


def _find_stated_host(urls: str) -> str | None:
    """Return the address in a peer URL. None if it is a name, or if there are several."""
    try:
        return None if "," in urls else str(ipaddress.ip_address((urlsplit(urls).hostname or "").partition("%")[0]))
    except ValueError:
        return None


def _classify_one_sided_calls(traffic: PeerTraffic, link: Link, calls: Series) -> Symptom:
    """If another peer dials the caller, or the called member dials nobody, the caller's address is not at fault."""
    caller, called = link
    dialling = {each for each, sent in traffic.links.items() if np.isin(sent.port, traffic.network.ports).any()}
    is_dialled = any(target == caller for _, target in dialling)
    if is_dialled or (called == traffic.capture_point and all(source != called for source, _ in dialling)):
        return Symptom(Sign.DIALS_NOBODY, traffic.period, calls.cite(), member=called, link=(called, caller))
    return Symptom(Sign.NOT_DIALLED, traffic.period, calls.cite(), member=caller, link=(called, caller))


def find_absent_members(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the members that the user named and that have no packet. In etcd, all members talk to each other."""
    sees_all = traffic.is_etcd or traffic.capture_point in traffic.find_leaders(traffic.period)
    is_certain = sees_all and Sight.PAIRED in traffic.sight and traffic.period.length_s >= 2 * STALL_S
    for name, address in traffic.absent.items():
        yield Symptom(
            Sign.ABSENT if is_certain else Sign.PERHAPS_OUT_OF_SIGHT, traffic.period, member=name, stated=address
        )
