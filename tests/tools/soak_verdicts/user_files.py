"""The sources of the Python files that a generated run passes to raftmon."""

NULL_KEYS = """\
from raftmon.driver.workloads.values import RegisterWorkload


class NullKeys:
    '''Registers with null bytes in their keys, which a command line cannot carry.'''

    name = "null-keys"

    def __init__(self):
        registers = RegisterWorkload(prefix="a\\0\\1b\\0")
        self.last_calls = registers.last_calls
        self._registers = registers

    def parameters(self):
        return {}

    def slot(self, slot, slots, random):
        return self._registers.slot(slot, slots, random)

    def perform(self, client, call):
        return self._registers.perform(client, call)
"""

RULE = """\
from pathlib import Path

from raftmon.rules import delay, drop, duplicate, loss, reject

match = {match!r}
optional = True
first_call_ns = None
acted_ns = []


def {function}(view):
    global first_call_ns
    first_call_ns = first_call_ns or view.now_ns
    if not {start_s} <= (view.now_ns - first_call_ns) / 1e9 < {stop_s}:
        return None
    acted_ns.append(view.now_ns)
    return {action}


def done():
    Path(__file__).with_suffix(".json").write_text(str(acted_ns[:1] + acted_ns[-1:]))
"""
"""A rule in Python does not know when the clients begin. So it counts from its first call, and saves when it acted."""
