"""Short words for making operations in tests."""

from __future__ import annotations

import json
import re

from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome

OK, FAIL, INFO = Outcome.OK, Outcome.FAIL, Outcome.INFO


def op(process, f, value, call, back, *, key=None, outcome=OK, index=-1, node=None, error=None, **extra):
    """One operation; ``back`` None for one without a return."""
    return Operation(process, f, key, value, call, back, outcome, index, node, error=error, extra=extra or None)


_STEP = re.compile(r"(\d+) ([\w-]+)(?: ([^@!].*?))?(?: @(\d+)-(\d+))?( !)?")


def steps(text, **every):
    """Operations one after another: ``process f value; ...``, ``@2-5`` for other times and ``!`` for a failed one."""
    made = []
    for number, step in enumerate(text.split("; ")):
        process, f, value, call, back, failed = _STEP.fullmatch(step).groups()
        times = (int(call), int(back)) if call else (2 * number, 2 * number + 1)
        outcome = FAIL if failed else OK
        made.append(op(int(process), f, json.loads(value or "null"), *times, outcome=outcome, **every))
    return made


def story(*rows, key=None):
    """Operations one after another from (process, f, value), perhaps with an outcome."""
    made = []
    for number, (process, f, value, *more) in enumerate(rows):
        outcome = more[0] if more else OK
        back = None if outcome is INFO else 10 * number + 5
        made.append(op(process, f, value, 10 * number, back, key=key, outcome=outcome))
    return made


def unanswered(rng, operations, share, *functions):
    """The operations, a share of them (of these functions, if any are named) with an unknown outcome."""
    for one in operations:
        if (not functions or one.f in functions) and rng.random() < share:
            one.outcome, one.return_ns = INFO, None
    return operations


def history(*operations):
    """A History, with indexes by order of call where there are none."""
    listed = sorted(operations, key=lambda operation: operation.call_ns)
    for number, operation in enumerate(listed):
        if operation.index < 0:
            operation.index = number
    return History(listed)


def found(result):
    """The names found."""
    return set(result.details["anomalies"])
