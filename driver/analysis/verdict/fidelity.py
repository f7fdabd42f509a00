"""Checks that the monitor missed nothing, where the assumptions of a history do not already ask that."""

from __future__ import annotations

import math

from raftmon.driver.analysis.verdict.history import has_only_traffic
from raftmon.driver.analysis.verdict.preconditions import makes_no_claim, require_history, require_response
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.fidelity import Spoils, find_disturbances

FIDELITY = "fidelity"


def check_fidelity(recording: Recording) -> list[Result]:
    """Return an *unknown* result if the recording has gaps. A monitor that was only slow missed nothing."""
    has_history = require_history(recording) is None and require_response(recording) is None
    assumptions_count = has_history and not makes_no_claim(recording.facts)
    if assumptions_count and not has_only_traffic(recording):
        return []

    gaps = [gap for gap in find_disturbances(recording.counters, math.inf) if gap.spoils is Spoils.RECORD]
    if not gaps:
        return []
    result = Result(Valid.UNKNOWN, FIDELITY, f"unknown: {'; '.join(gap.sentence for gap in gaps)}")
    return [result.with_advice("; ".join(dict.fromkeys(gap.advice for gap in gaps)))]
