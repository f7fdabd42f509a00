"""etcd issue 18089: a watch from the compacted revision misses a delete."""

from raftmon.adapters.etcd.bugs import DELETE, PUT
from raftmon.scenario import Scenario

SCENARIO = Scenario(
    seen="the watch delivers the put but not the delete before it",
    needs="no fault: a compaction at the revision of a delete",
    affected=("etcd@3.4.23", "etcd@3.5.1"),
    control=("etcd@3.5.16",),
    newest_tried="3.7.4",
    promise="A watch can ask for all events from the compacted revision on, and none of them is left out.",
    promise_source="https://etcd.io/docs/v3.4/learning/api/#watch-streams",
)
_WATCH = {"request": "watch", "arguments": {"revision": "last"}}
_COMPACTED = [PUT, DELETE, {"fault": "compact"}, {"fault": "wait"}]  # etcd responds before it removes the revisions
PROGRAM = {"finding": "a response is wrong", "steps": [*_COMPACTED, _WATCH]}
CONTROL = {**PROGRAM, "steps": [PUT, DELETE, _WATCH]}
_WATCHED = {"finding": "a watch is wrong", "steps": _COMPACTED}
VARIANTS = ((_WATCHED, {**_WATCHED, "steps": [PUT, DELETE]}),)
"""The watches that the search opens after the last step miss it, too."""
