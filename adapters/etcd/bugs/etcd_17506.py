"""etcd issue 17506: a new leader reports that a lease has 292 years left.

A leader sets the deadlines of leases when it applies the first entry of its term. Before this, an affected version
returns Go's largest duration. Here, the responses that would commit the entry are dropped.
"""

from raftmon.adapters.etcd.api import EtcdRefused
from raftmon.scenario import CouldNotSetUp, Scenario, Stage, without

SCENARIO = Scenario(
    seen="the time to live of a lease is 9,223,372,036 s",
    needs="a new leader (by a forged MsgTimeoutNow) whose first entry is unacknowledged",
    affected=("etcd@3.4.23", "etcd@3.5.1"),
    control=("etcd@3.5.16",),
    leader="n1",
    newest_tried="3.7.4",
    promise="A lease ends if it is not renewed within its time to live.",
    promise_source="https://etcd.io/docs/v3.4/learning/api/#lease-api",
)
_GRANT = {"request": "grant", "arguments": {"slot": 0, "ttl_s": 60, "negative": False}}
_ASK = {"request": "time_to_live", "arguments": {"lease": 0}, "times": 400}
_ROTATE = {"fault": "rotate", "during_s": 0.02}
PROGRAM = {"finding": "a response is wrong", "steps": [_GRANT, _ROTATE, _ASK, _ROTATE, _ASK]}
"""The same fault for ``raftmon search``. Each new leader is another chance to ask early enough."""
CONTROL = without(PROGRAM, _ROTATE)
TTL_S = 60


def play(stage: Stage) -> str | None:
    """Grant a lease, elect n2, drop all append responses to n2, and ask n2 for the lease's time to live."""
    lease = stage.etcd("n1").grant(TTL_S)
    successor = stage.etcd("n2")
    successor.revision()  # waits until n2 has the grant, without which it would get no vote
    # n2 wins the election, but cannot commit its first entry, at which it would set the leases' deadlines.
    with stage.monitor.rule("*->n2 MsgAppResp drop"):
        stage.monitor.add("n1->n2 forge MsgTimeoutNow")
        stage.until(lambda: successor.status()["leader"] == successor.status()["member"], "n2 leading", 5.0)
        try:
            remaining_s = successor.time_to_live(lease)
        except EtcdRefused as refused:
            if "leader changed" not in refused.details:
                raise
            return None

    if remaining_s < 0:
        raise CouldNotSetUp("the lease is gone")
    if remaining_s <= TTL_S:
        return None
    return f"n2, just elected, said that a lease of {TTL_S} s has {remaining_s:,} s left"
