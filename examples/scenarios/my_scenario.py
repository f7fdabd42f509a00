"""An acknowledged write is lost when its leader is cut off. (Say here what the bug is, and why it happens if you know.)

    raftmon reproduce ./my_scenario.py --repeat 5

docs/reference/python-scenario.md describes the fields of Scenario and the methods of stage.
"""

from raftmon.scenario import CouldNotSetUp, Scenario

SCENARIO = Scenario(
    name="my-scenario",
    system="etcd",
    title="an acknowledged write is lost",
    seen="a read misses a write that was acknowledged before it",
    needs="the leader is cut off right after it acknowledged a write",
    affected=("etcd@3.4.23",),  # where the report says that it shows; any release can be named
    why_no_control="none is known",  # else control=("etcd@3.7.4",), a version without the bug
)


def play(stage):
    """Write through the leader, cut it off, write through its successor, join them, and read through both."""
    # 1. Bring the conditions of the bug about. What does not come about is said: "could not be set up".
    old = stage.leader()
    others = stage.cluster.others(old)
    stage.write(old, "x", 1)
    stage.cluster.isolate(old)
    stage.write(others[0], "x", 2)  # again and again, until the others have a leader that acknowledges it
    new = stage.leader()
    if new == old:
        raise CouldNotSetUp(f"{old} leads still")
    # 2. Do what shows the bug.
    stage.cluster.heal()
    for node in (old, new):
        stage.read(node, "x")
    # 3. Return a sentence if it showed, else None. Here the checkers judge all that was read and written.
    return stage.anomaly()
