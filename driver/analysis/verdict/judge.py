"""Makes the record of results.json from a recording: the verdict of the checks, its causes, and what was measured."""

from __future__ import annotations

import copy
from collections.abc import Sequence

from msgspec import structs

from raftmon.driver.analysis.account.reading import read_account
from raftmon.driver.analysis.results.client_load import describe_disturbed_times, describe_unsent
from raftmon.driver.analysis.results.conclusions import AVAILABILITY, RUN
from raftmon.driver.analysis.results.outages import Downtime, add_outages
from raftmon.driver.analysis.results.rule_outcomes import describe_interventions
from raftmon.driver.analysis.results.statistics import (
    measure_latency,
    measure_longest_failover_ms,
    operation_table,
    with_terms,
)
from raftmon.driver.analysis.verdict.attached import describe_attached
from raftmon.driver.analysis.verdict.availability import measure_availability
from raftmon.driver.analysis.verdict.checks import Answers, run_checks
from raftmon.driver.analysis.verdict.documented import note_documented, note_known_crashes
from raftmon.driver.analysis.verdict.exemptions import list_exemptions
from raftmon.driver.analysis.verdict.experiment import collect_warnings
from raftmon.driver.analysis.verdict.explanations import ABOUT_NODES, explain_anomalies
from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.analysis.verdict.notes import collect_notes, note_exemptions, quote_doubt
from raftmon.driver.analysis.verdict.run_problems import list_reasons
from raftmon.driver.checkers.base import ABOUT_APPLICATIONS, LAST_READS_NAME, Result, Valid, combine
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, TestRow
from raftmon.driver.storage.rule_faults import list_rule_windows


def judge(recording: Recording, *, trusted: bool = True) -> Results:
    """Return the results of an attached monitor, or of a run that has ended and saved its facts.

    Raises InputError if the history cannot be read, or if the run names a Python file and is not ``trusted``.
    """
    if recording.is_attached:
        return _add_verdict(describe_attached(recording), recording, run_checks(recording, ()))

    # The checkers turn the history into objects. Those are released before the messages are read.
    columns_only = copy.copy(recording.history)
    answers = run_checks(recording, choose_checkers(recording, trusted=trusted))
    recording.history = columns_only

    results = _add_verdict(_measure(recording), recording, answers)
    results.scenario = recording.results.scenario
    results.exemptions = list_exemptions(recording)
    if recording.facts.test_actions is None:
        # This compares times with and without faults. The clients of a test or a scenario need not work during both.
        results.checkers[AVAILABILITY] = measure_availability(recording, results, answers.results).to_row()
    elif results.scenario is None:
        results.test = recording.results.test or TestRow(left_out=sorted([AVAILABILITY, *answers.left_out]))

    in_summary = () if results.scenario else ABOUT_NODES  # a scenario has no summary that would name a crash
    explainable = [result for result in answers.results if result.checker not in in_summary]
    results.explanations = explain_anomalies(recording, explainable)
    _add_remarks(results, recording, answers)
    return results


def _add_verdict(results: Results, recording: Recording, answers: Answers) -> Results:
    """Return the results with the verdict, and with the rows of the checks that gave it."""
    return structs.replace(
        results,
        valid=combine(answers.results),
        verdicts=_divide_verdict(answers.results),
        checkers={result.checker: result.to_row() for result in answers.results if result.checker != RUN},
        reasons=list_reasons(recording),  # the file has the result of the check RUN in this form
    )


def _divide_verdict(results: Sequence[Result]) -> dict[str, Valid]:
    """Return the separate verdicts on the user's application and on the cluster. Empty without an application."""
    of_application = [result for result in results if result.checker in ABOUT_APPLICATIONS]
    if not of_application:
        return {}
    of_cluster = [result for result in results if result.checker not in ABOUT_APPLICATIONS]
    return {"application": combine(of_application), "cluster": combine(of_cluster)}


def _measure(recording: Recording) -> Results:
    """Return a run's facts and measurements. None of the measurements changes the verdict."""
    facts, history, counters = recording.facts, recording.history, recording.counters
    account = read_account(recording)
    facts = structs.replace(facts, faults=with_terms(facts.faults, account.raft, facts.ended_ns, account.faults))
    timed_rules = list_rule_windows(counters, facts.began_ns, facts.ended_ns)

    downtime = Downtime()
    if facts.began_ns is not None and facts.ended_ns is not None:
        downtime = add_outages(account, recording, history, facts)
    return Results(
        **facts.list_facts(),
        settings=recording.settings,
        monitor=counters,
        operations=operation_table(history),
        latency_ms=measure_latency(history),
        longest_failover_ms=measure_longest_failover_ms(account, facts),
        outages=list(downtime.outages),
        node_outages=list(downtime.node_outages),
        incidents=list(downtime.incidents),
        write_incidents=list(downtime.write_incidents),
        rule_windows=with_terms(timed_rules, account.raft, facts.ended_ns, account.faults),
        leaders_at_once=[overlap.to_row(facts.began_ns or 0) for overlap in account.raft.overlaps],
        disturbed=describe_disturbed_times(recording),
        interventions=describe_interventions(counters),
    )


def _add_remarks(results: Results, recording: Recording, answers: Answers) -> None:
    """Add the notes and the warnings."""
    facts, counters, settings = recording.facts, recording.counters, recording.settings
    has_final_reads = LAST_READS_NAME not in results.checkers and LAST_READS_NAME not in answers.left_out
    results.notes += collect_notes(facts, counters, settings, has_final_reads=has_final_reads)
    results.notes += note_documented(recording.settings.system, recording.history, results.explanations)
    results.notes += note_known_crashes(settings, list_crashes(recording, facts.deaths))

    results.warnings += describe_unsent(facts.clients, settings, is_disturbed=bool(results.disturbed))
    results.warnings += collect_warnings(facts.faults, counters, recording.faults, requires_acts=facts.requires_acts)
    results.warnings += quote_doubt(recording.folder)
    note_exemptions(results, answers.left_out)
