"""Galera certifies writes, not reads: two transactions that each miss the other's write both commit."""

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="transactions are not serializable",
    seen="two transactions each read the row that the other changed, as it was before, and both commit",
    needs="no fault: concurrent transactions through different nodes",
    affected=("galera@10.11",),
    why_no_control="reads are not certified in any version",
    options={"sync_wait": 7},
    fixed="a common row that both change, or one node for all writes, avoids it",
    workload="append",
    documented=True,
    newest_tried="10.11",
    sources=("http://galeracluster.com/library/documentation/isolation-levels.html",),
    promise=(
        "A variant of snapshot isolation, in which updates can be lost. Snapshot isolation allows this anomaly too."
    ),
)
SKEW = "G2-item"


def play(stage: Stage) -> str | None:
    """Run transactions that read and append to lists at all nodes, and search them for write skew with Elle."""
    with stage.clients.working("append", at_least=1000, clients=10):
        pass  # the block begins after that many successful operations

    result = next(candidate for candidate in stage.judge() if candidate.checker == "list-append")
    skews = [example["sentence"] for example in result.details.get("examples", []) if example["name"] == SKEW]
    if not skews and "transactions" not in result.details:
        raise CouldNotSetUp(f"the transactions could not be judged: {result.sentence}")
    return f"write skew: {skews[0]}" if skews else None
