"""Reads a recording into one ``PeerTraffic`` per cluster."""

from __future__ import annotations

import itertools
import sqlite3
from dataclasses import replace

from raftmon.driver.analysis.account.bursts import IS_RAFT_GROUP
from raftmon.driver.analysis.account.reading import recall_raft
from raftmon.driver.analysis.health.columns.headers import HeaderReader
from raftmon.driver.analysis.health.columns.replication import Replication, read_replications
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.members.names import KnownNames, strip_port
from raftmon.driver.analysis.health.members.network import PeerNetwork, read_network, split_into_clusters
from raftmon.driver.analysis.health.members.roster import ETCD_PEER_PORT, UNKNOWN_PEER
from raftmon.driver.analysis.health.visibility.run import read_run
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.database.contents import find_time_span_ns, list_systems, read_wall_offset_ns
from raftmon.monitor.raft.database.query import read_meta

_GROUPS = f"SELECT grp FROM states WHERE {IS_RAFT_GROUP} GROUP BY grp ORDER BY MAX(commit_index) DESC"
_FIRST_OF_LEADER = "SELECT time_ns FROM messages WHERE +kind IN ('MsgApp', 'MsgHeartbeat') ORDER BY time_ns LIMIT 1"
_VOTES_BEFORE = """
    SELECT MAX(log_term), MAX(log_index), COUNT(action) FROM messages
    WHERE +kind LIKE '%Vote%' AND time_ns < ?
"""
_LEAD_IN_S = 0.2  # before a run's first operation or fault; it has the last heartbeats of the healthy cluster


def read_clusters(recording: Recording) -> list[PeerTraffic]:
    """Return the traffic of each cluster. The list is empty if the recording has none between members."""
    database = recording.messages
    zero_utc_ns = recording.zero_ns + read_wall_offset_ns(database)

    packets = iter(()) if recording.capture is None else read_capture(recording.capture)
    first = list(itertools.islice(packets, 1))
    reader = HeaderReader(zero_utc_ns)
    names = KnownNames(database, recording.names)
    network = read_network(itertools.chain(first, packets), reader, names, read_meta(database).get("ports", ()))
    period = _find_period(recording, network)
    if period is None:
        return []

    groups, leaderless_s = _list_groups(recording, period)
    replications = read_replications(database, groups[0], recording.zero_ns, period)
    replications = [_name_by_link(network, each) for each in replications]
    pairs = [*network.links, *((each.leader, each.follower) for each in replications)]
    everyone = {member for pair in pairs for member in pair}
    clusters = [everyone]
    absent = {}
    if not recording.has_folder:
        namesakes = [(member, names.shorten(member)) for member in everyone]
        clusters = split_into_clusters([*pairs, *namesakes, network.roster.unpaired]) or clusters
        hosts = {end.host for each in network.connections for end in each[:2]} - network.roster.shared_hosts
        seen = set(map(names.shorten, everyone))
        seen |= {name for address, name in recording.names.items() if hosts & {address, strip_port(address)}}
        absent = {name: address for address, name in recording.names.items() if name not in seen}

    return [
        PeerTraffic(
            recording=recording,
            groups=groups,
            leaderless_s=leaderless_s,
            zero_utc_ns=zero_utc_ns,
            period=period,
            network=network.select(members, period),
            replications=[each for each in replications if each.leader in members],
            foreign=everyone - members,
            listed_learners=reader.learners,
            named=set(recording.names.values()),
            absent=absent if members is clusters[0] else {},
            run=read_run(recording),
            is_etcd="etcd" in list_systems(database) or ETCD_PEER_PORT in network.ports,
            is_from_monitor=any("->" in packet.interface for packet in first),
        )
        for members in clusters
    ]


def _list_groups(recording: Recording, period: Interval) -> tuple[list[str], float]:
    """Return the Raft groups, and for how long the first had no leader. If that is 0, it is the busiest."""
    groups = [name for (name,) in recording.messages.execute(_GROUPS)] or [""]
    period_ns = [recording.zero_ns + round(time_s * 1e9) for time_s in period]
    if len(groups) > 1 and (raft := recall_raft(recording).find_leaderless_group(*period_ns)):
        return sorted(groups, key=lambda name: name != raft.group), raft.measure_vacancy_ns(*period_ns) / 1e9
    return groups, 0.0


def _name_by_link(network: PeerNetwork, replication: Replication) -> Replication:
    """Name a follower after the link of its requests if it sent no message, so that only its ID is known."""
    if not replication.responses and not any(replication.follower in link for link in network.links):
        for (source, target), sent in network.links.items():
            is_from_leader = source == replication.leader and target != UNKNOWN_PEER
            if is_from_leader and replication.requests.first_packet in sent.packet:
                return replace(replication, follower=target)
    return replication


def _find_period(recording: Recording, network: PeerNetwork) -> Interval | None:
    """Return the time of the recording, without that in which the cluster was starting."""
    tables = (*network.links.values(), *network.undelivered.values())
    times_s = [time_s for rows in tables if rows for time_s in rows.period]
    times_s += [(time_ns - recording.zero_ns) / 1e9 for time_ns in find_time_span_ns(recording.messages) or ()]
    if not times_s:
        return None
    period = Interval(min(times_s), max(times_s))
    if not recording.has_folder or recording.began_ns is None:
        return period

    faults_ns = [fault.requested_ns for fault in recording.results.faults]
    start_ns = min([recording.began_ns, *(time_ns for time_ns in faults_ns if time_ns)])
    start_s = (start_ns - recording.zero_ns) / 1e9 - _LEAD_IN_S
    if start_s < period.start_s:  # an attached monitor came first
        start_s = _find_formation_s(recording, network) or start_s
    return Interval(start_s, period.end_s) if period.start_s < start_s < period.end_s else period


def _find_formation_s(recording: Recording, network: PeerNetwork) -> float | None:
    """Return when a new cluster got its first leader, unless rules may have put that off."""
    members = {member for link in network.links for member in link}
    formed_ns = find_formation_ns(recording.messages, len(members))
    if formed_ns is None:
        return None
    formed_s = (formed_ns - recording.zero_ns) / 1e9
    has_dropped = any(rows and rows.period.start_s < formed_s for rows in network.undelivered.values())
    return None if has_dropped else formed_s


def find_formation_ns(database: sqlite3.Connection, members: int) -> int | None:
    """Return when a new cluster got its first leader, if the recording shows that and no rule acted on a vote."""
    first = database.execute(_FIRST_OF_LEADER).fetchone()
    if first is None:
        return None
    # A new log is empty, or has up to one entry of term 1 for each member.
    log_term, log_index, treated = database.execute(_VOTES_BEFORE, (first[0],)).fetchone()
    is_new = log_term is not None and log_term <= 1 and log_index <= members
    return int(first[0]) if is_new and not treated else None
