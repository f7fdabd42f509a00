"""A scenario that uses what the stage offers for nodes, members and faults; *shown* if all holds."""

from pathlib import Path

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    name="stage-tour",
    system="etcd",
    title="a tour of the stage",
    seen="each step did what it says",
    needs="nothing",
    affected=("n1=etcd@3.5.30,etcd@3.5.16",),
    why_no_control="none is needed",
    spares=1,
)


def version(stage, node):
    return stage.native(node)("endpoint", "status")[0]["Status"]["version"]


def play(stage):
    assert [version(stage, node) for node in stage.nodes] == ["3.5.30", "3.5.16", "3.5.16"]
    assert stage.address("n1") != stage.peer_address("n1")
    with stage.fault("lose-messages(kind=MsgSnap)") as effect:
        stage.write("n1", "x", 1)
    assert "MsgSnap" in effect.sentence
    stage.hand_over("n2")
    assert stage.leads("n2")
    stage.add("n4", learner=True)
    assert stage.members() == {"n1": "voter", "n2": "voter", "n3": "voter", "n4": "learner"}
    stage.promote("n4")
    assert stage.members()["n4"] == "voter"
    stage.remove("n4")
    assert sorted(stage.members()) == ["n1", "n2", "n3"]
    stage.start("n3", server="etcd@3.5.30", flags=["--max-txn-ops=7"])
    assert stage.why_down("n3") is None
    assert version(stage, "n3") == "3.5.30"
    assert "--max-txn-ops=7" in Path(f"/proc/{stage.inner.processes('n3')[0]}/cmdline").read_text()
    stage.start("n3", flags=["--no-such-flag"])
    words = stage.why_down("n3")
    assert words.startswith("n3 ended by itself"), words
    assert stage.ended("n3") == words, "it is told as often as it is asked"
    stage.start("n3", empty=True)
    assert stage.why_down("n3", 5.0) is not None, "etcd does not let a member come back without its data"
    return "each step did what it says"
