"""Detects members that are not where their peers expect them: moved, absent and removed ones.

Nothing is expected of a member while it is removed, so ``end_at_removals`` cuts that time out of its observations.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, Series, merge_series
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.health.observations.connections import find_rejections
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import CATCH_UP_S, KEEPALIVE_S, RETRY_S, STALL_S, START_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.monitor.packets.view import FIN

LEAVING = (Sign.REMOVED, Sign.NO_LONGER_DIALLED)
_LASTING_SHARE = 0.7  # of the recording. For a shorter time, a peer that is starting dials nobody
_ADDITIONS = ("add_node", "add_learner")


def find_moved_members(traffic: PeerTraffic) -> Iterator[Observation]:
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
        if old and member not in traffic.network.listeners:
            yield Observation(
                Sign.OTHER_ADDRESS_DIALLED,
                traffic.period,
                calls.cite(),
                member=member,
                peers=(peer,),
                former_name=old[0],
            )
        elif traffic.streams[peer, member]:  # a peer that is starting serves no stream yet
            yield _classify_one_sided_calls(traffic, link, calls)


def _select_one_sided_calls(traffic: PeerTraffic, link: Link) -> Series | None:
    """Return the packets on connections of a link's source, if they span the recording and the target opens none."""
    sent, received = traffic.links[link], traffic.links[link[::-1]]
    if traffic.is_dialled(link[::-1]) or traffic.network.undelivered.get(link[::-1]):
        return None
    responses = received[received.is_new_data & (received.wait_s < STALL_S)]
    if responses.count_ticks(STALL_S) < max(RETRY_S / 2, traffic.period.length_s / 3):
        return None
    return sent if responses.period.length_s >= _LASTING_SHARE * traffic.period.length_s else None


def _classify_one_sided_calls(traffic: PeerTraffic, link: Link, calls: Series) -> Observation:
    """If another peer dials the caller, or the called member dials nobody, the caller's address is not at fault."""
    caller, called = link
    dialling = set(filter(traffic.is_dialled, traffic.links))
    is_dialled = any(target == caller for _, target in dialling)
    if is_dialled or (called == traffic.capture_point and all(source != called for source, _ in dialling)):
        return Observation(Sign.DIALS_NO_PEER, traffic.period, calls.cite(), member=called, link=(called, caller))
    return Observation(Sign.NOT_DIALLED, traffic.period, calls.cite(), member=caller, link=(called, caller))


def find_absent_members(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members that the user named and that have no packet. In etcd, all members talk to each other."""
    sees_all = traffic.is_etcd or traffic.capture_point in traffic.find_leaders(traffic.period)
    is_certain = sees_all and Sight.PAIRED in traffic.sight and traffic.period.length_s >= 2 * STALL_S
    for name, address in traffic.absent.items():
        yield Observation(
            Sign.ABSENT if is_certain else Sign.PERHAPS_OUT_OF_SIGHT, traffic.period, member=name, stated=address
        )


def find_removals(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the time from each removal until the member was back. A leader's may leave the cluster without one."""
    for member in traffic.members:
        for sign, start_s in _list_departures(traffic, member):
            yield Observation(sign, Interval(start_s, _find_return_s(traffic, member, start_s)), member=member)

            if traffic.run.incidents is None and member in traffic.find_leaders(Interval(start_s - STALL_S, start_s)):
                for vacancy in traffic.list_vacancies(traffic.stall_s):
                    if abs(vacancy.start_s - start_s) < 2 * STALL_S:
                        yield Observation(Sign.LEADER_REMOVED, vacancy, member=member)


def _find_return_s(traffic: PeerTraffic, member: str, removed_s: float) -> float:
    """Return when a member served a stream again. If it did not soon after it was added again, return that time."""
    later = (each for each in traffic.list_own_streams(member) if each.lifetime.start_s > removed_s)
    serves_s = min((each.data.period.start_s for each in later), default=np.inf)
    changes_s = (traffic.member_changes.get((change, member), removed_s) for change in _ADDITIONS)
    added_s = min((each for each in changes_s if each > removed_s), default=np.inf)
    return min(serves_s if serves_s < added_s + START_S else added_s, traffic.period.end_s)


def _list_departures(traffic: PeerTraffic, member: str) -> list[tuple[Sign, float]]:
    """Return the entry or the refusal that ended a member's streams. With TLS, return when its peers let it go."""
    streams = traffic.list_own_streams(member)
    times_s = [traffic.member_changes.get(("remove_node", member), np.inf)]
    for error in find_rejections(traffic):
        before = Interval(error.period.start_s - KEEPALIVE_S, error.period.start_s)
        was_serving = any(each.data.during(before) for each in streams)
        if (error.sign, error.member) == (Sign.REMOVED_ERROR, member) and was_serving:
            times_s.append(error.period.start_s)

    # A member that joins is sent the old entries too.
    removed_s = min(times_s)
    goes_on = any(each.lifetime.start_s < removed_s < each.data.period.end_s - CATCH_UP_S for each in streams)
    if removed_s < np.inf and not goes_on:
        return [(Sign.REMOVED, removed_s)]
    if not traffic.is_etcd or traffic.replications or not streams or member == traffic.capture_point:
        return []
    return [(Sign.NO_LONGER_DIALLED, start_s) for start_s in _list_last_calls_s(traffic, member)]


def _list_last_calls_s(traffic: PeerTraffic, member: str) -> Iterator[float]:
    """Yield when running peers ceased to call a member whose host still answered. etcd redials every 100 ms."""
    links = [link for link in traffic.links if link[1] == member]
    errors = [errors for link, errors in traffic.network.undelivered.items() if link in links]
    calls = merge_series([*(traffic.writes[link] for link in links), *errors])
    for gap in calls.find_gaps(traffic.period, traffic.silence_s):
        onset = Interval(gap.start_s - STALL_S, gap.start_s + STALL_S)
        if any(each.lifetime.start_s < onset.end_s < each.lifetime.end_s for each in traffic.list_own_streams(member)):
            continue
        for link in links:
            if traffic.links[link[::-1]].during(onset).is_refused.any():
                continue  # the peer closed its connections because it restarted
            last = traffic.links[link].during(onset)
            dials = last[last.is_dial]
            is_running = not traffic.signs_of_life[link[0]].find_gaps(gap, KEEPALIVE_S)
            has_ended = np.any(last.is_dial | last.has(FIN))
            if is_running and has_ended and np.all(np.minimum(dials.acked_s, dials.reset_s) < onset.end_s):
                yield gap.start_s
                break


def end_at_removals(traffic: PeerTraffic, observations: list[Observation]) -> Iterator[Observation]:
    """Yield the observations without the times in which their members had been removed, or were leaving."""
    absences = [each for each in observations if each.sign in LEAVING]
    for observation in observations:
        period = observation.period
        for absence in absences:
            if absence.member not in (*observation.ends, observation.witness, traffic.capture_point):
                continue
            start_s, end_s = absence.period
            is_persistent = observation.sign is Sign.REMOVED_ERROR and period.end_s > start_s + CATCH_UP_S
            if (
                observation.sign in (*LEAVING, Sign.LEADER_REMOVED)
                or is_persistent
                or period.overlap_s(absence.period) < 0
            ):
                continue
            if period.start_s < start_s - STALL_S:
                period = Interval(period.start_s, start_s)
            elif period.end_s > end_s + CATCH_UP_S:
                period = Interval(end_s, period.end_s)
            else:
                break
        else:
            yield observation if period == observation.period else replace(observation, period=period)
