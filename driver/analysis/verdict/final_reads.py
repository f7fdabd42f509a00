"""Checks whether the data could be read after the last heal.

If not, the verdict is *unknown*, because a lost write is only visible in a read. ``node_failures`` judges the nodes.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from raftmon.driver.analysis.results.rule_outcomes import list_lasting_rules
from raftmon.driver.checkers.base import LAST_READS_NAME, Result, Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.outages import find_answered
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import FinalReads
from raftmon.driver.storage.rule_faults import list_rule_windows

_LAST_READS_ADVICE = (
    "see why the nodes do not serve (nodes/NAME in the run's folder); if the system only needs longer to come back, "
    "let the faults end earlier"
)


def check_final_reads(recording: Recording) -> list[Result]:
    """Return *unknown* with the reason if some keys were not read after the last heal, otherwise nothing.

    Without faults, a sample of the keys is enough if no read failed. If a workload has no last reads, an operation must
    have succeeded. A rule that was active for a time counts as a fault.
    """
    facts, monitor = recording.facts, recording.counters
    final = facts.final_reads
    faults = [*facts.faults, *list_rule_windows(monitor, facts.began_ns, facts.ended_ns)]
    injected = [fault for fault in faults if fault.did]
    rules = {window.name: window.sentence for window in list_rule_windows(monitor) if window.stop_ns is None}
    for name in list_lasting_rules(monitor):
        if monitor.rules[name].scripted:  # it has no window
            rules[name] = f"rule {name}"
    lasting = list(rules.values())
    advice = f"{final.advice}; else {_LAST_READS_ADVICE}" if final.advice and injected else final.advice
    advice = advice or _LAST_READS_ADVICE
    if lasting:
        advice = (
            f"stop what was still active at the end earlier, for example with @0s..8s ({'; '.join(lasting)}); else "
            f"{advice}"
        )

    unread = final.unread
    when = "after the last heal" if injected else "at the end"
    first_error = f"; the first error: {final.error}" if final.error else ""
    is_sufficient_sample = not injected and unread < final.wanted and not final.error
    if not final.wanted:
        # A test without a workload has nothing to read, and may destroy its majority on purpose.
        has_nothing_to_read = facts.test_actions is not None and not facts.test_actions.ran_workload
        if has_nothing_to_read or facts.health_after is not False:
            return []
        if not _is_silent_since_heal(recording.history, injected):
            return []
        why = "after the last heal no operation succeeded, and no quorum of the nodes answered"
    elif not unread or is_sufficient_sample:
        return []
    elif unread == final.wanted:
        why = (
            f"the system's data could not be read {when}: no node answered any of the {unread:,} final "
            f"reads{first_error}"
        )
    elif final.error:
        why = f"{unread:,} of the {final.wanted:,} final reads {when} got no response from any node{first_error}"
    else:
        why = f"only {final.wanted - unread:,} of {final.wanted:,} keys could be read {when} before time ran out"
        advice = "run it again with fewer --keys"

    details = {"wanted": final.wanted, "unread": unread}
    return [Result(Valid.UNKNOWN, LAST_READS_NAME, f"unknown: {why}", details).with_advice(advice)]


def _is_silent_since_heal(history: History, faults: Sequence[FaultRecord]) -> bool:
    """Whether a fault was healed, and no operation that was called after the last heal was answered."""
    heals_ns = [fault.stop_ns for fault in faults if fault.stop_ns]
    if not heals_ns:
        return False
    columns = history.columns
    return not np.any(find_answered(columns) & (columns.call_ns >= max(heals_ns)))


def describe_partial_reads(final: FinalReads) -> str | None:
    """Return a message if some node did not answer all last reads, or None if each did."""
    if final.made >= final.wanted:
        return None
    if not final.error:
        return (
            f"final reads: a sample, {final.made:,} of {final.wanted:,} through each node, because time ran out; the "
            "other keys were not read again"
        )
    incomplete = [
        f"{node} answered {answered:,} of {final.wanted:,}"
        for node, answered in final.by_node.items()
        if answered < final.wanted
    ]
    return f"final reads: {', '.join(incomplete)} ({final.error})"
