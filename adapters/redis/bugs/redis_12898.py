"""Redis pull request 12898: the replicas do not know how many entries a group has read."""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a group's entries-read and lag differ on the replicas",
    seen="the primary says how many entries the group has read, and no replica does",
    needs="no fault: a consumer reads an entry",
    affected=("redis@7.0.15",),
    control=("redis@8.0.2",),
    fixed_in=("7.4.0",),
    fixed_source="https://github.com/redis/redis/pull/12898",
    newest_tried="8.0.2",
    promise='entries-read: the logical "read counter" of the last entry delivered to the group\'s consumers',
    promise_source="https://redis.io/docs/latest/commands/xinfo-groups/",
)
_GROUP = {"stream": "x1", "group": "g1"}
_READ = {**_GROUP, "consumer": "w1", "count": 1}
PROGRAM = {
    "finding": "nodes differ",
    "copies": 4,
    "steps": [
        {"request": "XGROUP CREATE stream group from MKSTREAM", "arguments": {**_GROUP, "from": "0"}},
        {"request": "XADD stream * f value", "arguments": {"stream": "x1"}},
        {"request": "XREADGROUP GROUP group consumer COUNT count STREAMS stream >", "arguments": _READ},
    ],
}
