"""Redis pull request 14963: XREADGROUP creates a consumer on the primary alone."""

from typing import Any

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a consumer that XREADGROUP created is missing on the replicas",
    seen="the primary has the consumer, and no replica has it",
    needs="no fault: a new consumer reads a stream that has no new message",
    affected=("redis@8.0.2",),
    control=("redis@7.0.15",),
    fixed_in=("8.8.0",),
    fixed_source="https://github.com/redis/redis/pull/14963",
    fixed="8.0.6 has the bug, and no release in between was tried",
    report="https://github.com/redis/redis/pull/14963",
    newest_tried="8.8.0",
    promise="Consumers are auto-created the first time they are mentioned, no need for explicit creation.",
    promise_source="https://redis.io/docs/latest/commands/xreadgroup/",
)


def _program(request: str) -> dict[str, Any]:
    group = {"stream": "x1", "group": "g1"}
    return {
        "finding": "nodes differ",
        "objects": [{}],
        "copies": 4,
        "steps": [
            {"request": "XGROUP CREATE stream group from MKSTREAM", "arguments": {**group, "from": "$"}},
            {"request": request, "arguments": {**group, "consumer": "w1", "count": 1}},
        ],
    }


PROGRAM = _program("XREADGROUP GROUP group consumer COUNT count STREAMS stream >")
VARIANTS = ((_program("XAUTOCLAIM stream group consumer 0 0 COUNT count"), None),)
