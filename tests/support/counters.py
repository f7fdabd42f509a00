"""Makes a monitor's counters from the few fields that a test cares about."""

import msgspec

from raftmon.monitor.stored_counters import Counters

_NO_COUNTS = {"packets": 0, "hits": 0, "bytes": 0, "errors": 0}
_UNUSED_WINDOW = {"name": "r1", "rule": "drop", "start_ns": 0, "stop_ns": None, "hits": 0, "links": []}
_NO_LOAD = {"wait_ms": {}, "busy": 0, "busy_most": 0}


def complete_counters(content):
    """Return the JSON of counters with the fields that each of its rows must have."""
    content = dict(content or {})
    if "rules" in content:
        content["rules"] = {name: _NO_COUNTS | counts for name, counts in content["rules"].items()}
    if "rule_windows" in content:
        content["rule_windows"] = [_UNUSED_WINDOW | window for window in content["rule_windows"]]
    if "load" in content:
        content["load"] = _NO_LOAD | content["load"]
    return content


def make_counters(content=None):
    return msgspec.convert(complete_counters(content), Counters)
