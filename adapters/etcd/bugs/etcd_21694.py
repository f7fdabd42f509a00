"""etcd issue 21694: a learner whose address is updated is no longer listed as a learner.

The learner still has no vote in Raft. But etcd now accepts a second learner, although only one is allowed.
"""

from functools import partial

from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="the list of members says that a learner votes, and a second learner is let in",
    needs="an update of a learner's address",
    affected=("etcd@3.5.30",),
    control=("etcd@3.6.17",),
    spares=2,
    newest_tried="3.6.17",
    promise="The list of members says which member is a learner, and a cluster has one learner at most.",
    promise_source="https://etcd.io/docs/v3.5/learning/design-learner/",
)


def play(stage: Stage) -> str | None:
    """Add a learner that never starts, update its address, list the members, and add another learner."""
    ask = partial(Endpoint(stage.etcd("n1").target).post, timeout_s=5.0)
    stage.add("n4", learner=True, start=False)
    stage.write("n1", "x", 1)  # so that n1 has applied the addition
    learner = next(member for member in ask("cluster/member/list", {})["members"] if member.get("isLearner"))
    address = f"http://{stage.peer_address('n4')}:2381"
    members = ask("cluster/member/update", {"ID": learner["ID"], "peerURLs": [address]})["members"]
    updated = next(member for member in members if member["ID"] == learner["ID"])
    if updated["peerURLs"] != [address]:
        raise CouldNotSetUp(f"the learner has the address {updated['peerURLs']}")
    if updated.get("isLearner"):
        return None

    second_learner = {"isLearner": True, "peerURLs": [f"http://{stage.peer_address('n5')}:2380"]}
    accepted = stage.within(lambda: ask("cluster/member/add", second_learner), 10.0)
    outcome = "is let in" if accepted else "is refused all the same"
    return f"after an update of its address a learner is listed as a voter, and a second learner {outcome}"
