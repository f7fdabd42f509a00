"""Makes the incidents of a run from its history and its account, also while the run goes on."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import NamedTuple

from raftmon.driver.analysis.account.reading import read_account, read_packets
from raftmon.driver.analysis.account.record import MOMENT_NS, TRIPS_PER_CALL, Account, Packets, RaftAccount, TcpStall
from raftmon.driver.analysis.account.tenures import list_reported_tenures
from raftmon.driver.analysis.incidents.clients import Waiting, find_refused_writes, list_cut_off_hosts, read_waiting
from raftmon.driver.analysis.incidents.phases import Investigation
from raftmon.driver.analysis.results.statistics import work_ended_ns
from raftmon.driver.histories.history import NEVER, History
from raftmon.driver.histories.outage import Outage
from raftmon.driver.histories.outages import LOCAL_READS, OUTAGE_MS, read_requests
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.incidents import Incident, Phase, PhaseKind, order_incidents
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import OutageRow, Results, RunFacts
from raftmon.monitor.raft.database.query import is_sharded
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import InputError

_WITHOUT_REASON = (PhaseKind.CLIENT_TIMEOUT, PhaseKind.CLIENTS_IDLE, PhaseKind.UNEXPLAINED)
_MAX_GROUPS = 8  # that are tried for one outage


@dataclass(frozen=True)
class Downtime:
    """A run's incidents, and their rows in results.json. A node has a row also if the cluster's incident covers it."""

    incidents: Sequence[Incident] = ()
    outages: Sequence[OutageRow] = ()
    node_outages: Sequence[OutageRow] = ()
    write_incidents: Sequence[Incident] = ()  # in which only the writes failed


class _GroupInvestigation(NamedTuple):
    account: Account
    packets: Packets
    investigation: Investigation


class _Investigations:
    """Chooses the Raft group that explains an outage. The clients of a sharded server may wait for any of them."""

    def __init__(self, account: Account, wire: sqlite3.Connection | None) -> None:
        self._account = account
        self._wire = wire
        self._is_sharded = wire is not None and is_sharded(wire)
        self._by_group: dict[str, _GroupInvestigation] = {}

    def explain(self, outage: Outage, waiting: Waiting) -> tuple[Incident, _GroupInvestigation]:
        """Return the incident by the first group that shows a cause, or else by the most likely group."""
        explained = []
        for of_group in self.rank(outage):
            explained.append((of_group.investigation.explain(outage, waiting), of_group))
            if explained[-1][0].causes:
                return explained[-1]
        return explained[0]

    def rank(self, outage: Outage) -> Iterator[_GroupInvestigation]:
        """Yield the group that was longest without a leader during an outage, the busiest, and some others."""
        raft = self._account.raft
        groups = [raft]
        if self._is_sharded:
            groups = [raft.find_leaderless_group(*self._account.locate(outage)) or raft, raft, *raft.others]
        return map(self._investigate, islice({each.group: each for each in groups}.values(), _MAX_GROUPS))

    def _investigate(self, raft: RaftAccount) -> _GroupInvestigation:
        if raft.group not in self._by_group:
            account = replace(self._account, raft=raft)
            packets = read_packets(account, self._wire)
            investigation = Investigation(account, packets, self._wire)
            self._by_group[raft.group] = _GroupInvestigation(account, packets, investigation)
        return self._by_group[raft.group]


def recall_incidents(recording: Recording, results: Results) -> list[Incident]:
    """Return the incidents in a run's results, also those of writes. If it has none stored, they are computed."""
    if results.incidents is not None:
        return order_incidents([*results.incidents, *results.write_incidents])
    if not recording.folder.history.exists():
        return list(map(_read_outage, results.outages))

    with contextlib.suppress(InputError), DamageGuard("the incidents"):  # the verdict reports a damaged history
        return list(read_incidents(recording))
    return []


def _read_outage(row: OutageRow) -> Incident:
    period = row.start_s, row.start_s + row.ms / 1000
    phase = Phase(PhaseKind.UNEXPLAINED, *period, "unexplained, because the history is missing")
    return Incident(None, *period, row.at_least, phases=(phase,))


def read_incidents(recording: Recording, least_ms: float = OUTAGE_MS) -> Sequence[Incident]:
    """Return the incidents of a run, the cluster's first. Raises InputError if its history cannot be read."""
    folder = recording.folder
    has_history = folder.history.exists() and folder.history.stat().st_size
    history = recording.history if has_history else History(())
    if recording.is_live:
        caught_up(folder.path)
    return add_outages(read_account(recording), recording, history, recording.facts, least_ms).incidents


def add_outages(
    account: Account,
    recording: Recording,
    history: History,
    facts: RunFacts,
    least_ms: float = OUTAGE_MS,
    local_reads: Sequence[str] = LOCAL_READS,
) -> Downtime:
    """Join the outages in a history with an account. A live run is measured up to its last event."""
    timeout_ns = round(recording.settings.op_timeout_s * 1e9)
    waits = [(each.start_ns, each.stop_ns, each.at_least) for each in facts.connection_waits if each.is_outage]
    everyone = list(read_requests(history, timeout_ns, work_ended_ns(recording.settings, facts), waits, local_reads))
    known_nodes = _count_known_nodes(recording.settings)
    found = [
        (requests, outage)
        for requests in everyone
        for outage in requests.find_outages(account.zero_ns, least_ms, known_nodes)
    ]
    refusals = list(find_refused_writes(everyone[0], account.zero_ns))
    if not found and not refusals:
        return Downtime()

    if account.has_gaps:  # a gap would look like a leader without a majority
        account = replace(account, raft=RaftAccount())
    if not account.raft.tenures:
        of_cluster = [account.locate(each) for _, each in found if each.node is None]
        tenures = list(list_reported_tenures(account.log, account.members, of_cluster))
        account = replace(account, raft=replace(account.raft, tenures=tenures))

    # The final reads ask every node, but they come after ``end_ns``.
    asked = [own.node for own in everyone if own.node and len(own.select_calls(account.zero_ns, own.end_ns))]
    incidents: list[Incident] = []
    rows = []
    wire = recording.messages if recording.has_messages else None
    by_group = _Investigations(account, wire)
    of_writes = [next(by_group.rank(each[0])).investigation.explain_refusals(*each) for each in refusals]
    for requests, outage in found:
        waiting = read_waiting(account, requests, outage, has_programs=bool(recording.settings.programs))
        incident, of_group = by_group.explain(outage, waiting)
        if not incident.causes and requests.has_only_refusals(*account.locate(outage)):
            continue
        is_slow = requests.is_answered[requests.select_calls(*account.locate(outage))].all()
        if is_slow and not incident.causes and outage.ms < least_ms + TRIPS_PER_CALL * account.latency_ns / 1e6:
            continue  # a call over long links takes that long
        is_of_writes = any(each.measure_shared_ms(outage.start_s, outage.end_s) for each in of_writes)
        if is_of_writes and not incident.causes and requests.has_only_errors(*account.locate(outage)):
            continue  # the clients happened to send nothing but writes
        if incident.node is None and len(asked) == 1 < len(account.members):
            incident = replace(incident, only_asked=asked[0])
        if incident.node is None:
            incident = replace(incident, cut_off_hosts=list_cut_off_hosts(account, requests, outage))
        own_ms, waited_ms = _measure_news_ms(incident, [each for each in incidents if each.node is None])
        if own_ms >= least_ms:
            incidents.append(incident)
        if own_ms >= least_ms or own_ms + waited_ms < least_ms:
            rows.append(_tabulate(incident, of_group.account, of_group.packets.stalls, timeout_ns))

    node_rows = sorted((row for row in rows if row.node), key=lambda row: row.start_s)
    outages = [row for row in rows if not row.node]
    return Downtime(order_incidents(incidents), outages, node_rows, of_writes)


def _count_known_nodes(settings: StoredSettings) -> int:
    """Return among how many nodes the clients fail over, or 0 if each stays on its node."""
    if not settings.fail_over or settings.programs:
        return 0
    return len(settings.pin.split(",")) if settings.pin else settings.nodes


def _measure_news_ms(incident: Incident, of_cluster: Sequence[Incident]) -> tuple[float, float]:
    """Return how long an incident lasted outside those of the cluster: (due to the servers, due to the clients).

    A client that waits for its timeout notices a recovery late. But unless a phase or the cluster's outage says why its
    call was lost, nothing shows that the node has recovered, and the wait counts against the node.
    """
    exempt = {PhaseKind.CLIENTS_STALLED, PhaseKind.CLIENTS_IDLE} if incident.node else {PhaseKind.CLIENTS_STALLED}
    totals_ms = {False: 0.0, True: 0.0}
    for phase in incident.phases:
        told_ms = sum(each.measure_shared_ms(phase.start_s, phase.end_s) for each in of_cluster)
        if incident.node and (told_ms or phase.kind not in _WITHOUT_REASON):
            exempt.add(PhaseKind.CLIENT_TIMEOUT)
        totals_ms[phase.kind in exempt] += phase.ms - told_ms
    return totals_ms[False], totals_ms[True]


def _tabulate(incident: Incident, account: Account, stalls: Sequence[TcpStall], timeout_ns: int) -> OutageRow:
    """Return an incident as a row of ``outages`` or ``node_outages`` in results.json."""
    start_ns, stop_ns = account.locate(incident)

    def measure_ms(since_ns: int, until_ns: int | None) -> float:
        return round(max(min(stop_ns, until_ns or NEVER) - max(start_ns, since_ns), 0) / 1e6, 1)

    row = OutageRow(start_s=incident.start_s, ms=incident.ms, at_least=incident.at_least, during={})
    faults = [each for each in account.faults if each.has_acted and not each.is_setup]
    for fault in faults:
        if (shared_ms := measure_ms(fault.start_ns, fault.stop_ns)) >= 1:
            row.during[fault.name] = round(row.during.get(fault.name, 0.0) + shared_ms, 1)
    if incident.measure_ms(PhaseKind.CLIENT_TIMEOUT):
        row.timeout_ms = timeout_ns / 1e6

    heals = [
        (each.stop_ns or NEVER, each.name) for each in faults if each.name in incident.causes and not each.ends_with_hit
    ]
    if heal := min((each for each in heals if start_ns < each[0] < stop_ns - MOMENT_NS), default=None):
        row.outlasted, row.after_heal_ms = heal[1], measure_ms(heal[0], stop_ns)
        if later := [each.name for each in faults if heal[0] < each.start_ns < stop_ns]:
            row.next_fault = later[0]
        # The phase of the backoff is less exact, because it includes its short neighbours.
        own = (each for each in stalls if incident.node in (None, each.source, each.target))
        retries_ns = [each.stop_ns for each in own if each.spans(heal[0]) and each.stop_ns <= stop_ns]
        if retries_ns and incident.measure_ms(PhaseKind.BACKOFF):
            row.backoff_ms = measure_ms(heal[0], max(retries_ns))

    if incident.node:
        halts = (each for each in account.log.halts if each.node == incident.node)
        row.node, row.halted_ms = incident.node, sum(measure_ms(each.start_ns, each.stop_ns) for each in halts)
    else:  # a leader may answer its client before it announces the commit
        until_ns = stop_ns if incident.at_least else stop_ns + MOMENT_NS
        elected = {each.term for each in account.raft.leaders if start_ns < each.latest_ns < stop_ns}
        if commits_ns := [
            ns for term, ns in account.raft.first_commits_ns.items() if term in elected and ns <= until_ns
        ]:
            row.failover_ms = measure_ms(start_ns, max(commits_ns))
    return row
