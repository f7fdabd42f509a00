"""Finds the times in which a member had been removed. Nothing is expected of it then."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, merge_series
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.connections import find_rejections
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import CATCH_UP_S, KEEPALIVE_S, STALL_S, START_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.monitor.packets.view import FIN

LEAVING = (Sign.REMOVED, Sign.NO_LONGER_DIALLED)
_ADDITIONS = ("add_node", "add_learner")


def find_removals(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the time from each removal until the member was back. A leader's may leave the cluster without one."""
    for member in traffic.members:
        for sign, start_s in _list_departures(traffic, member):
            yield Symptom(sign, Interval(start_s, _find_return_s(traffic, member, start_s)), member=member)

            if traffic.run.incidents is None and member in traffic.find_leaders(Interval(start_s - STALL_S, start_s)):
                for vacancy in traffic.list_vacancies(traffic.stall_s):
                    if abs(vacancy.start_s - start_s) < 2 * STALL_S:
                        yield Symptom(Sign.LEADER_REMOVED, vacancy, member=member)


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
        if (error.sign, error.member) == (Sign.REMOVED_ERROR, member) and any(
            each.data.during(before) for each in streams
        ):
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
    for gap in merge_series([*(traffic.writes[link] for link in links), *errors]).find_gaps(
        traffic.period, traffic.silence_s
    ):
        onset = Interval(gap.start_s - STALL_S, gap.start_s + STALL_S)
        if any(each.lifetime.start_s < onset.end_s < each.lifetime.end_s for each in traffic.list_own_streams(member)):
            continue
        for link in links:
            last = traffic.links[link].during(onset)
            dials = last[last.is_dial]
            is_running = not traffic.signs_of_life[link[0]].find_gaps(gap, KEEPALIVE_S)
            is_running = is_running and not _refuses(traffic, link, onset)  # else it closed them because it restarted
            has_ended = np.any(last.is_dial | last.has(FIN))
            if is_running and has_ended and np.all(np.minimum(dials.acked_s, dials.reset_s) < onset.end_s):
                yield gap.start_s
                break


def _refuses(traffic: PeerTraffic, link: Link, period: Interval) -> bool:
    """Whether the port of a link's source refuses a connection of the target."""
    if link[::-1] not in traffic.links:
        return False
    received = traffic.links[link[::-1]].during(period)
    return bool(np.any(received.is_dial & np.isinf(received.acked_s) & np.isfinite(received.reset_s)))


def end_at_removals(traffic: PeerTraffic, symptoms: list[Symptom]) -> Iterator[Symptom]:
    """Yield the symptoms without the times in which their members had been removed, or were leaving."""
    absences = [each for each in symptoms if each.sign in LEAVING]
    for symptom in symptoms:
        period = symptom.period
        for absence in absences:
            if absence.member not in (*symptom.ends, symptom.witness, traffic.capture_point):
                continue
            start_s, end_s = absence.period
            is_persistent = symptom.sign is Sign.REMOVED_ERROR and period.end_s > start_s + CATCH_UP_S
            if symptom.sign in (*LEAVING, Sign.LEADER_REMOVED) or is_persistent or period.overlap_s(absence.period) < 0:
                continue
            if period.start_s < start_s - STALL_S:
                period = Interval(period.start_s, start_s)
            elif period.end_s > end_s + CATCH_UP_S:
                period = Interval(end_s, period.end_s)
            else:
                break
        else:
            yield symptom if period == symptom.period else replace(symptom, period=period)
