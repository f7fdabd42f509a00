"""Builds event logs for tests."""

from raftmon.driver.storage.older_runs.events import upgrade_event
from raftmon.setup.util.eventlog import EventLog
from raftmon.setup.util.events import NodeKilled, NodeStarted, convert_event
from raftmon.setup.util.run_log import RunLog


def parse_log(lines):
    """Return the log of lines as any release wrote them."""
    return RunLog(filter(None, (convert_event(upgrade_event(line)) for line in lines)))


def log_of_restarts(times_by_node):
    """Return a log in which each node is killed at its first time, started at its second, and so on. None stays."""
    if times_by_node is None:
        return None
    return RunLog(
        (NodeStarted if number % 2 else NodeKilled)(node=node, time_ns=time_ns)
        for node, times in times_by_node.items()
        for number, time_ns in enumerate(times)
    )


class MemoryLog(EventLog):
    """Keeps its ``events`` as (name, fields), without their times."""

    def __init__(self):
        super().__init__(None)
        self.events = []

    def record(self, event):
        fields = event.to_fields()
        del fields["time_ns"]
        self.events.append((event.event_name, fields))
