"""Reads a recording, runs the detectors on it, and returns the findings.

docs/reference/causes.md describes their evidence.
"""

from __future__ import annotations

import contextlib
import itertools
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from raftmon.driver.analysis.findings import (
    condition,
    connections,
    handshakes,
    latency,
    losses,
    membership,
    processes,
    protocol,
    stalls,
    statements,
)
from raftmon.driver.analysis.findings.attribution import attribute_to_injections
from raftmon.driver.analysis.findings.halts import correct_by_halts, date_deaths
from raftmon.driver.analysis.findings.headers import HeaderReader
from raftmon.driver.analysis.findings.injected import read_injections
from raftmon.driver.analysis.findings.interference import correct_by_interference
from raftmon.driver.analysis.findings.links import ETCD_PEER_PORT, MemberNames, read_network
from raftmon.driver.analysis.findings.ranking import rank_suspicions
from raftmon.driver.analysis.findings.record import Diagnosis, Finding
from raftmon.driver.analysis.findings.replication import read_replications
from raftmon.driver.analysis.findings.series import Period
from raftmon.driver.analysis.findings.symptoms import describe_symptom
from raftmon.driver.analysis.findings.traffic import RETRY_S, STALL_S, Note, Suspicion, Traffic
from raftmon.driver.analysis.messages.source import MessageSource
from raftmon.driver.quantities import counted, enumerated
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.packets.capture_reader import is_capture, read_capture
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.reading import TABLES, open_store
from raftmon.setup.errors import InputError
from raftmon.setup.util.run_log import RunLog

LARGE_CAPTURE_BYTES = 64 << 20
_LARGE_IF_INTERRUPTED_BYTES = 4 << 20  # an interrupted run has only seconds for its report
DETECTORS: tuple[Callable[[Traffic], Iterable[Suspicion | Note]], ...] = (
    statements.find_alarms,
    statements.find_encrypted_alarms,
    statements.find_wrong_clocks,
    statements.find_held_back_messages,
    membership.find_unreachable_hosts,
    membership.find_own_outages,
    membership.find_moved_members,
    membership.find_missing_members,
    connections.find_refusals,
    connections.find_filtered_ports,
    connections.find_resets,
    connections.find_rejections,
    handshakes.find_failed_handshakes,
    handshakes.find_unknown_callers,
    losses.find_blackouts,
    losses.find_black_holes,
    losses.find_lossy_links,
    latency.find_slow_links,
    latency.find_narrow_links,
    latency.find_policed_links,
    processes.find_pauses,
    processes.find_slow_followers,
    processes.find_slow_leaders,
    processes.find_stalled_disks,
    processes.find_stalled_leaders,
    processes.find_slow_processes,
    stalls.find_stalls,
    stalls.find_fallen_leaders,
    protocol.find_failed_snapshots,
    protocol.find_short_timeouts,
    protocol.find_repeated_elections,
    protocol.find_failed_transfers,
    protocol.find_stuck_learners,
    protocol.find_starved_followers,
    protocol.find_stragglers,
    condition.find_missing_leaders,
    condition.find_unexplained_failures,
)
_TIMES = "SELECT (SELECT MIN(time_ns) FROM messages), (SELECT MAX(time_ns) FROM messages)"
_BUSIEST_GROUP = "SELECT grp FROM states GROUP BY grp ORDER BY MAX(commit_index) DESC"
_ONLY_IN_MESSAGES = "alarms, lag, clocks, elections, snapshots, learners, transfers, and why a peer is rejected"
_TOO_LARGE = "the members' health, because the recording is large: `raftmon explain` examines it"
_NO_TRAFFIC = "the members' health, because the recording has no traffic between members"


def diagnose(source: MessageSource, *, any_size: bool = False) -> Diagnosis:
    """Return the findings of a recording. Raises InputError if its capture cannot be read.

    A large run is skipped without ``any_size``, so that its report and its timeline do not have to wait.
    """
    if not any_size and _is_large_run(source):
        return Diagnosis(unseen=[_TOO_LARGE], zero_ns=source.zero_ns, is_skipped=True)

    traffic = read_traffic(source)
    if traffic is None:
        return Diagnosis(unseen=[_NO_TRAFFIC], zero_ns=source.zero_ns)

    detected = [each for detect in DETECTORS for each in detect(traffic)]
    folder = None if source.folder is None else RunFolder(source.folder)
    log = RunLog() if folder is None else folder.read_log(source.run_offset_ns)
    injections = [] if folder is None else read_injections(folder, log, source.run_offset_ns)
    suspicions = correct_by_halts(traffic, [each for each in detected if isinstance(each, Suspicion)], log)
    troubles = rank_suspicions(traffic, list(correct_by_interference(traffic, suspicions, injections)))
    assessment = condition.assess(traffic, troubles)
    troubles = list(date_deaths(traffic, troubles, log))
    leader = condition.find_last_leader(traffic)

    shorten = traffic.names.shorten
    diagnosis = Diagnosis(
        findings=[_make_finding(traffic, each) for each in troubles],
        examined=_describe_examined(traffic),
        unseen=list(map(shorten, _list_unseen(traffic))),
        zero_ns=traffic.zero_ns,
        condition=assessment.condition,
        headline=shorten(assessment.headline),
        notes=list(dict.fromkeys(shorten(each.text) for each in detected if isinstance(each, Note))),
        members=condition.count_members(traffic, troubles),
        leader=leader and shorten(leader),
        heartbeat_s=traffic.heartbeat_s and float(f"{traffic.heartbeat_s:.2g}"),
    )
    if folder is None:
        return diagnosis
    evidence = [shorten(trouble.evidence) for trouble in troubles]
    peers = [list(map(shorten, trouble.peers)) for trouble in troubles]
    return attribute_to_injections(diagnosis, evidence, folder, injections, peers)


def _is_large_run(source: MessageSource) -> bool:
    if source.folder is None or source.capture is None:
        return False
    is_interrupted = RunFolder(source.folder).results().get("interrupted")
    return source.capture.stat().st_size > (_LARGE_IF_INTERRUPTED_BYTES if is_interrupted else LARGE_CAPTURE_BYTES)


def diagnose_folder(folder: Path, *, any_size: bool = False) -> Diagnosis:
    """Return the findings of a run or of an attached monitor. A missing or damaged recording has none."""
    capture = folder / "packets.pcapng"
    try:
        with contextlib.closing(_open_messages(folder)) as database:
            return diagnose(
                MessageSource(database, folder, capture if is_capture(capture) else None), any_size=any_size
            )
    except (InputError, sqlite3.DatabaseError) as error:
        return Diagnosis(unseen=[f"the members' health, because the recording cannot be read: {error}"])


def _open_messages(folder: Path) -> sqlite3.Connection:
    """Open the folder's messages. A system without a codec gets an empty database on the capture's clock."""
    if (folder / "messages.sqlite").exists():
        return open_store(folder / "messages.sqlite")
    database = sqlite3.connect(":memory:")
    database.row_factory = sqlite3.Row
    database.executescript(f"""{TABLES} INSERT INTO meta VALUES ('clock', '"utc"')""")
    return database


def read_traffic(source: MessageSource) -> Traffic | None:
    """Return the traffic between members, or None if there is none."""
    database = source.connection
    meta = read_meta(database)
    names = MemberNames(database, source.names)
    wall_offset_ns = meta.get("wall_offset_ns", 0)

    packets = iter(()) if source.capture is None else read_capture(source.capture)
    first = list(itertools.islice(packets, 1))
    zero_ns = source.zero_ns
    reader = HeaderReader(zero_ns + wall_offset_ns)
    network = read_network(itertools.chain(first, packets), reader, names, meta.get("ports", ()))
    links = network.links

    times_s = [time_s for rows in (*links.values(), *network.undelivered.values()) if rows for time_s in rows.period]
    times_s += [(time_ns - zero_ns) / 1e9 for time_ns in database.execute(_TIMES).fetchone() if time_ns is not None]
    if not times_s:
        return None
    period = _exclude_setup(source, Period(min(times_s), max(times_s)), zero_ns)

    group = next((name for (name,) in database.execute(_BUSIEST_GROUP)), "")
    systems = {system for (system,) in database.execute("SELECT DISTINCT system FROM channels")}
    return Traffic(
        database=database,
        group=group,
        zero_ns=zero_ns,
        period=period,
        names=names,
        network=replace(network, links={link: segments.during(period) for link, segments in links.items()}),
        replications=read_replications(database, group, zero_ns, period),
        listed_learners=reader.learners,
        peer_urls={(reader.to_endpoint(code).host, urls): seen for (code, urls), seen in reader.peer_urls.items()},
        named={name: address for address, name in source.names.items()} if source.folder is None else {},
        is_etcd="etcd" in systems or ETCD_PEER_PORT in network.ports,
        is_from_monitor=any("->" in packet.interface for packet in first),
    )


def _exclude_setup(source: MessageSource, period: Period, zero_ns: int) -> Period:
    """Return the part of a run's recording in which raftmon was not starting the cluster."""
    if source.folder is None or source.began_ns is None:
        return period
    faults_ns = [fault.get("start_ns") for fault in RunFolder(source.folder).results().get("faults", ())]
    start_ns = min([source.began_ns, *(time_ns + source.run_offset_ns for time_ns in faults_ns if time_ns)])
    start_s = (start_ns - zero_ns) / 1e9 - 0.2
    return Period(start_s, period.end_s) if period.start_s < start_s < period.end_s else period


def _make_finding(traffic: Traffic, suspicion: Suspicion) -> Finding:
    is_exact = suspicion.cause.traits.ends_with_recovery
    slack_s = STALL_S / 4 if is_exact else min(2 * STALL_S, suspicion.period.length_s / 4)
    ongoing = traffic.period.end_s - suspicion.period.end_s <= (0.0 if suspicion.is_logged else slack_s)
    if ongoing:
        suspicion = replace(suspicion, period=Period(suspicion.period.start_s, traffic.period.end_s))

    shorten = traffic.names.shorten
    link = suspicion.link if suspicion.is_directed else None
    start_ns, end_ns = traffic.to_ns(suspicion.period)
    return Finding(
        cause=suspicion.cause,
        member=shorten(suspicion.member),
        start_ns=start_ns,
        end_ns=end_ns,
        symptom=shorten(describe_symptom(traffic, suspicion, ongoing=ongoing)),
        reason=shorten(suspicion.reason),
        advice=shorten(suspicion.advice),
        link=link and (shorten(link[0]), shorten(link[1])),
        alternatives=suspicion.alternatives,
        packets=suspicion.packets,
        ongoing=ongoing,
        members=tuple(map(shorten, suspicion.members)),
    )


def _describe_examined(traffic: Traffic) -> str:
    members = enumerated(sorted(traffic.short_names)) or "traffic"
    parts = [f"examined: {traffic.period.length_s:.1f} s of {members}"]
    if traffic.links:
        packets = counted(sum(map(len, traffic.links.values())), "packet")
        parts.append(f"{packets} for failed connections, loss, delay and pauses")
    if traffic.replications:
        count = sum(len(each.requests) + len(each.responses) for each in traffic.replications)
        parts.append(f"{counted(count, 'Raft message')} for slow disks, lag, elections and snapshots")
    return "; ".join(parts)


def _list_unseen(traffic: Traffic) -> Iterator[str]:
    if traffic.is_encrypted:
        yield f"{_ONLY_IN_MESSAGES}, because TLS hides the Raft messages"
    elif not traffic.replications:
        yield "slow disks and lag, because no append or heartbeat was decoded"
    elif not any(each.appends for each in traffic.replications):
        yield "slow disks, narrow links and the MTU, because no entry was replicated"

    if not traffic.links:
        yield "the network and the processes, because the packets are missing: give the capture itself"
    elif not traffic.sees_both_directions:
        yield "loss and delay, because no packet is acknowledged: capture both directions"
    if traffic.capture_point:
        yield f"the links between other members, because the capture has only those of {traffic.capture_point}"
    if len(traffic.database.execute(_BUSIEST_GROUP).fetchall()) > 1:
        yield "the Raft messages of other groups than the busiest"
    if traffic.period.length_s < RETRY_S and not traffic.is_from_monitor:
        yield "problems that develop slowly, because the capture is short (capture for 30 s)"
