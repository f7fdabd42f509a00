"""Redis issue 13337: a consumer group's lag counts messages that were deleted before the group read them."""

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="the lag of a consumer group counts deleted messages",
    seen="XINFO GROUPS reports a lag of 2, and one message is left",
    needs="no fault: messages that a group has not read are deleted",
    affected=("redis@7.0.15",),
    control=("redis@8.0.2",),
    fixed_in=("7.2.7", "7.4.2"),
    fixed_source="https://github.com/redis/redis/pull/13338",
    report="https://github.com/redis/redis/issues/13337",
    newest_tried="8.0.2",
    promise="The lag is the number of entries that are still waiting to be delivered to the group, or null.",
    promise_source="https://redis.io/docs/latest/commands/xinfo-groups/",
)


def play(stage: Stage) -> str | None:
    """Read two messages, add two, delete all but the last one, and check the group's lag."""
    redis = stage.native(stage.leader())
    redis.xgroup_create("planets", "group", "$", mkstream=True)
    for number in (1, 2):
        redis.xadd("planets", {"n": number}, f"0-{number}")
    redis.xreadgroup("group", "alice", {"planets": ">"})
    for number in (3, 4):
        redis.xadd("planets", {"n": number}, f"0-{number}")
    redis.xdel("planets", "0-1", "0-2", "0-3")
    if (left := redis.xlen("planets")) != 1:
        raise CouldNotSetUp(f"{left} messages are left, not 1")
    lag = redis.xinfo_groups("planets")[0]["lag"]
    return None if lag in (1, None) else f"the group's lag is {lag}, and 1 message is left in the stream"
