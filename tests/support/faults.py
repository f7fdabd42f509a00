"""Lists the faults of a recording that a test describes by a few rows, events and counters."""

import msgspec

from raftmon.driver.storage import recording
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.older_runs.counters import upgrade_counters
from raftmon.driver.storage.older_runs.faults import upgrade_fault_row
from raftmon.setup.util.run_log import RunLog
from tests.support.counters import make_counters


def make_fault(**row):
    """Return the record for a row of results.json."""
    return msgspec.convert(upgrade_fault_row(row), FaultRecord)


def list_faults(rows=(), log=None, counters=None):
    """The rows and the counters may lack the fields that earlier releases lacked."""
    counters = make_counters(upgrade_counters({"rule_owners": {}, **msgspec.to_builtins(counters or {})}))
    return recording.list_faults([make_fault(**row) for row in rows], log or RunLog(), counters)
