"""JetStream's declaration for ``raftmon search`` on a real cluster: what it does is what the model expects."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.adapters.request_programs import played

pytestmark = [pytest.mark.net, pytest.mark.servers]

STREAM = {"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}
PUBLISH = {"subject": "a", "size": 0, "rollup": False}


def test_a_copy_has_what_its_origin_had(tmp_path: Path) -> None:
    """The servers are stopped gently: after crashes, a mirror of nats-server 2.15.1 sometimes does not recover."""
    objects = [{**STREAM, "copy": "mirror"}, {**STREAM, "copy": "source"}, {**STREAM, "copy": "source", "replicas": 1}]

    def every(request: str, times: int = 1, **arguments: object) -> list[dict]:
        step = {"request": request, "arguments": arguments, "times": times}
        return [{**step, "object": index} for index in range(len(objects))]

    result = played(
        tmp_path,
        "nats",
        None,
        *every("publish", **PUBLISH, times=20),
        *every("publish_if", subject="b", size=0, expect="right"),
        *every("delete", message="first"),
        {"fault": "stop", "node": "leader"},
        *every("publish", **{**PUBLISH, "rollup": True}),
        *every("publish", **PUBLISH, times=5),
        {"fault": "stop-all"},
        *every("publish", **PUBLISH, times=5),
        *every("purge", subject="a", keep=3),
        *every("publish", **{**PUBLISH, "subject": "b"}),
        objects=objects,
    )
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (3, 3), result.trace


def test_an_earlier_backup_brings_back_a_deleted_message(tmp_path: Path) -> None:
    result = played(
        tmp_path,
        "nats",
        None,
        {"request": "publish", "arguments": PUBLISH, "times": 5},
        {"fault": "settle"},  # after a slow request, the others before the next fault are skipped
        {"request": "backup"},
        {"fault": "settle"},
        {"request": "delete", "arguments": {"message": "last"}},
        {"fault": "settle"},
        {"request": "restore", "arguments": {"earlier": True}},
        objects=[STREAM],
        copies=2,
    )
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace
    assert [line for line in result.trace if "restore {'earlier': True} -> done" in line], result.trace


def test_the_copy_of_a_restored_stream_has_each_message_once(tmp_path: Path) -> None:
    steps = [{"request": "publish", "arguments": PUBLISH, "times": 5}, {"request": "restore"}]
    result = played(
        tmp_path,
        "nats",
        None,
        *(part for step in [*steps, steps[0]] for part in (step, {**step, "object": 1}, {"fault": "wait"})),
        objects=[{**STREAM, "copy": "source"}, {**STREAM, "copy": "mirror"}],
    )
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    result = played(
        tmp_path,
        "nats",
        None,
        {"request": "publish", "arguments": PUBLISH, "times": 20},
        {"request": "publish", "arguments": {**PUBLISH, "subject": "b", "size": 100}},
        {"request": "publish_if", "arguments": {"subject": "b", "size": 0, "expect": "right"}},
        {"request": "publish_if", "arguments": {"subject": "b", "size": 0, "expect": "wrong"}},
        {"request": "delete", "arguments": {"message": "first"}},
        {"request": "read", "arguments": {"message": "last"}},
        {"fault": "settle"},
        {"request": "consume", "arguments": {"count": 5}},
        {"fault": "wait"},  # a pull has a time limit, so a single one may return nothing
        {"request": "consume", "arguments": {"count": 5}},
        {"request": "elect"},
        {"request": "elect", "arguments": {"of": "consumer"}},
        {"request": "create_key", "arguments": {"subject": "c", "size": 0}},
        {"request": "create_key", "arguments": {"subject": "c", "size": 0}},
        {"request": "remove_key", "arguments": {"subject": "c", "purge": True}},
        {"request": "create_key", "arguments": {"subject": "c", "size": 100}},
        {"request": "remove_key", "arguments": {"subject": "c", "purge": False}},
        {"request": "consume", "arguments": {"count": 20}},
        {"request": "purge", "arguments": {"subject": "a", "keep": 3}},
        {"fault": "kill", "node": "follower"},
        {"fault": "heal"},
        {"fault": "settle"},
        {"request": "publish", "arguments": {**PUBLISH, "rollup": True}},
        {"request": "update", "arguments": {"limit": "max_msgs", "value": 10}},
        {"request": "publish", "arguments": PUBLISH, "times": 5},
        {"fault": "settle"},  # after a slow request, the others before the next fault are skipped
        {"request": "restore"},
        {"request": "publish", "arguments": PUBLISH},
        objects=[STREAM],
        copies=2,
    )
    assert result.failures == [], result.trace
    assert (result.made, result.judged) == (2, 2), result.trace
    assert [line for line in result.trace if " consume " in line and "-> [2, 3, 4, 5, 6]" in line], result.trace
