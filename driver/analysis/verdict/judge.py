"""Makes the verdict of a run from its folder alone, so it can be made again at any time, and explains the anomalies.

``judge_cluster`` has all checks in their order. Each gives a ``Result``, and the worst of them is the verdict. A run
that did not test what it should is *unknown*, even if its history is valid.
"""

from __future__ import annotations

import contextlib
import copy
import sqlite3
from collections.abc import Sequence
from pathlib import Path

from msgspec import structs

from raftmon.driver.analysis.account.reading import read_account, recall_raft
from raftmon.driver.analysis.anomalies.explain import tampered
from raftmon.driver.analysis.applications.causes import explain_applications
from raftmon.driver.analysis.applications.verdict import check_applications
from raftmon.driver.analysis.results.client_load import describe_stalls, describe_unsent
from raftmon.driver.analysis.results.outages import Downtime, add_outages
from raftmon.driver.analysis.results.rule_outcomes import (
    describe_interventions,
)
from raftmon.driver.analysis.results.statistics import (
    measure_latency,
    measure_longest_failover_ms,
    operation_table,
    with_terms,
)
from raftmon.driver.analysis.verdict.availability import (
    make_availability,
    measure_time_without_quorum_ms,
)
from raftmon.driver.analysis.verdict.documented import note_documented, note_known_crashes
from raftmon.driver.analysis.verdict.experiment import check_experiment, collect_warnings, describe_failure
from raftmon.driver.analysis.verdict.explanations import explain_anomalies
from raftmon.driver.analysis.verdict.final_reads import (
    ABOUT_NODES,
    last_reads_result,
    read_kept_results,
)
from raftmon.driver.analysis.verdict.majority import majority_result
from raftmon.driver.analysis.verdict.node_failures import recovery_result
from raftmon.driver.analysis.verdict.notes import collect_notes, quote_doubt
from raftmon.driver.analysis.verdict.outcome_of_test import explain_test, select_results
from raftmon.driver.analysis.verdict.stores import stores_result
from raftmon.driver.analysis.verdict.unrecorded_keys import drop_unrecorded_keys
from raftmon.driver.analysis.verdict.wire import wire_results
from raftmon.driver.checkers.assumptions import disturbances_of
from raftmon.driver.checkers.availability.rule_windows import rule_windows
from raftmon.driver.checkers.base import BY_GRAVITY, Result, Valid, combine
from raftmon.driver.checkers.run_config import read_run_config
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.history import NEVER, History
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Explanation, Results, RunFacts
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.monitor.fidelity import Spoils
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.run_log import RunLog


def check_history(folder: RunFolder, workload: str) -> list[Result]:
    """Return the results of the workload's checkers for the current history of this process's own run."""
    history = drop_unrecorded_keys(read_history(folder.path))
    return [check_safely(checker, history) for checker in checkers_for(workload, history, trusted=True)]


def _reasons(history: History, facts: RunFacts) -> list[str]:
    """Return problems other than anomalies. With one of them, a run is not valid."""
    reasons = [str(problem) for problem in history.problems]
    reasons += [describe_failure(fault) for fault in facts.faults if fault["error"]]
    if facts.interrupted:
        reasons.append("the run was interrupted: only what was recorded until then was checked")
    if facts.out_of_space:
        reasons.append("the run ended early, because its disk was nearly full: only what ran until then was checked")
    if not len(history) and read_run_config(history).clients_connected is None:  # else the assumptions give the reason
        reasons.append("the clients completed no operation")
    return reasons


def _replicates_by_raft(record: Path) -> bool:
    with contextlib.suppress(RaftmonError, sqlite3.Error), open_messages(record) as wire:
        entries = "SELECT 1 FROM messages WHERE kind = 'MsgApp' AND entries > 0 LIMIT 1"
        return wire.execute(entries).fetchone() is not None
    return False


def _find_first_removal_ns(record: Path) -> int:
    """Return when an entry that removes a member was first sent, or NEVER. A user's own tool may have asked for it."""
    query = "SELECT min(time_ns) FROM entries JOIN messages ON messages.id = message WHERE detail = 'remove_node'"
    with contextlib.suppress(RaftmonError, sqlite3.Error), open_messages(record) as wire:
        return wire.execute(query).fetchone()[0] or NEVER
    return NEVER


def judge(recording: Recording, *, trusted: bool = True) -> Results:
    """Return the results of a run that has saved its facts. Raises InputError as ``judge_run`` does."""
    folder = recording.folder
    return judge_run(folder, recording.facts, trusted=trusted)


def judge_run(folder: RunFolder, facts: RunFacts, *, trusted: bool = True) -> Results:
    """Return the results of an ended run. Raises InputError for an unreadable history, or if ``run_checkers`` does."""
    return add_application_verdict(folder, judge_cluster(folder, facts, trusted=trusted))


def add_application_verdict(folder: RunFolder, cluster: Results, left_out: Sequence[str] = ()) -> Results:
    """Return the results of the cluster together with those of the user's applications, if the run had any."""
    results = [result for result in check_applications(Recording(folder)) if result.checker not in left_out]
    if not results:
        return cluster

    valid = combine(results)
    explanations = explain_applications(Recording(folder), results, cluster.began_ns or 0)
    return structs.replace(
        cluster,
        valid=min(valid, cluster.valid, key=BY_GRAVITY.index),  # the worse one
        verdicts={"application": valid, "cluster": cluster.valid},
        checkers=cluster.checkers | {result.checker: result.to_row() for result in results},
        explanations=cluster.explanations + explanations,
    )


def judge_cluster(folder: RunFolder, facts: RunFacts, *, trusted: bool = True) -> Results:
    """Run all checks on the cluster, and return the verdict with its sentences, statistics and explanations."""
    plan = folder.read(CONFIG)
    config = folder.config
    history = read_history(folder.path)
    workload = config.get("workload", "register")
    monitor = Recording(folder).counters

    # The checkers turn their copy of the history into objects. Those are released before the messages are read.
    results = run_checkers(folder, copy.copy(history), workload, list(plan.get("nodes", {})), trusted=trusted)
    recording = Recording(folder)
    raft = recall_raft(recording)
    account = read_account(recording, facts)
    facts = structs.replace(facts, faults=with_terms(facts.faults, raft, facts.ended_ns, account.faults))
    timed_rules = with_terms(
        rule_windows(monitor, facts.began_ns, facts.ended_ns), raft, facts.ended_ns, account.faults
    )
    faults = [*facts.faults, *timed_rules]

    # The rest of safety: the last reads, the nodes' recovery, and writes without a majority.
    missing_reads = last_reads_result(history, facts, faults, monitor)
    results += missing_reads
    log = Recording(folder).log
    results += check_nodes(folder, history, facts, monitor, log)

    disturbed = _describe_disturbed_times(folder, history) + describe_stalls(log, facts.began_ns)
    downtime = Downtime()
    if facts.began_ns is not None and facts.ended_ns is not None:
        downtime = add_outages(account, recording, history, facts)
    outages = list(downtime.outages)
    results += check_experiment(history, facts.faults, monitor, requires_acts=facts.requires_acts)
    # Availability is reported, but is no part of the verdict.
    lost_ms = measure_time_without_quorum_ms(log, plan, facts)
    checker = make_availability(results, facts, monitor, outages, disturbed, lost_ms, log)
    availability = check_safely(checker, history)

    reasons = _reasons(history, facts)
    notes = list(collect_notes(facts, monitor, config, has_final_reads=not missing_reads))

    valid = combine(results)
    if valid is Valid.YES and reasons:
        valid = Valid.UNKNOWN
    explainable = [result for result in results if result.checker not in ABOUT_NODES]  # their sentences say all of it
    explanations = explain_anomalies(folder, explainable, history, facts.began_ns)
    notes += note_documented(config.get("system", ""), history, explanations)
    notes += note_known_crashes(config, list_crashes(Recording(folder), facts.deaths))
    unsent = describe_unsent(facts.clients, config, is_disturbed=bool(disturbed))
    return Results(
        **facts.list_facts(),
        valid=valid,
        notes=notes,
        reasons=reasons,
        checkers={result.checker: result.to_row() for result in [*results, availability]},
        operations=operation_table(history),
        latency_ms=measure_latency(history),
        longest_failover_ms=measure_longest_failover_ms(account, facts),
        outages=outages,
        node_outages=list(downtime.node_outages),
        incidents=list(downtime.incidents),
        write_incidents=list(downtime.write_incidents),
        monitor=monitor,
        config=config,
        explanations=explanations,
        rule_windows=timed_rules,
        disturbed=disturbed,
        leaders_at_once=[overlap.to_row(facts.began_ns or 0) for overlap in account.raft.overlaps],
        interventions=describe_interventions(monitor),
        warnings=unsent
        + collect_warnings(facts.faults, monitor, requires_acts=facts.requires_acts)
        + quote_doubt(folder),
    )


def check_nodes(folder: RunFolder, history: History, facts: RunFacts, monitor: Counters, log: RunLog) -> list[Result]:
    """Return the results ``ABOUT_NODES``: whether a node has failed, and whether a leader did without a majority."""
    plan = {**folder.read(CONFIG), "began_ns": facts.began_ns}
    removed_ns = _find_first_removal_ns(folder.messages)
    raft = _replicates_by_raft(folder.messages)
    return [
        *recovery_result(facts, plan, monitor, log, tampered(Recording(folder)), removed_ns),
        *majority_result(history, plan, monitor, log, raft=raft, removed_ns=removed_ns),
    ]


def _describe_disturbed_times(folder: RunFolder, history: History) -> list[str]:
    """Return why the measured times are partly those of the monitor. Empty if they are not, or if that is unknown."""
    try:
        disturbances = disturbances_of(history, folder.path) or ()
        return [disturbance.sentence for disturbance in disturbances if disturbance.spoils is Spoils.TIMES]
    except (OSError, ValueError):
        return []


def run_checkers(
    folder: RunFolder, history: History, workload: str, nodes: Sequence[str], *, trusted: bool, live: bool = False
) -> list[Result]:
    """Return the result of each checker of a workload: on what clients saw, on the wire, and on the nodes' stores.

    ``live`` is whether the cluster still runs.

    Raises InputError if the run names a checker in a Python file and is not ``trusted``.
    """
    history = drop_unrecorded_keys(history)
    results = [check_safely(checker, history) for checker in checkers_for(workload, history, trusted=trusted)]
    return [*results, *wire_results(folder, history, workload, live=live), *stores_result(folder, nodes)]


def explain_run(folder: RunFolder, *, trusted: bool = False) -> list[Explanation]:
    """Return an explanation for each anomaly.

    Raises InputError if the folder has no readable history, and if ``run_checkers`` does.
    """
    test = Recording(folder).results.test
    if test is not None and not test.is_checked:
        return explain_test(test)

    history = Recording(folder).history
    nodes = list(folder.read(CONFIG).get("nodes") or ())
    results = run_checkers(folder, history, folder.config.get("workload", "register"), nodes, trusted=trusted)
    of_cluster = select_results(results + read_kept_results(folder, ABOUT_NODES), test)
    of_applications = select_results(check_applications(Recording(folder)), test)
    return [
        *explain_test(test),
        *explain_anomalies(folder, of_cluster, history, Recording(folder).began_ns),
        *explain_applications(Recording(folder), of_applications, Recording(folder).zero_ns),
    ]
