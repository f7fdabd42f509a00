"""The known bugs of dqlite that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import RAFT_CHECKERS, KnownBug, Precondition, Signature

KNOWN_BUGS = (
    # A sole voter skips the election, which would raise the term (convertToCandidate in convert.c). It sends nothing,
    # so the wire shows the second leader only when a member joins.
    KnownBug(
        "https://github.com/canonical/dqlite/issues/689",
        name="dqlite-689",
        title="the last voter leads in the term of the leader that was removed",
        after=[Precondition.EMPTY_NODE],
        signature=Signature(RAFT_CHECKERS, ("election_safety",)),
        has_scenario=False,
    ),
    KnownBug(
        "https://github.com/canonical/raft/issues/386",
        name="dqlite-386",
        title="two leaders in one term",
        since="1",
        newest_affected="1.11.5",
        signature=Signature(RAFT_CHECKERS, ("election_safety",)),
    ),
)
