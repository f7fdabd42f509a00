"""The known bugs of dqlite that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import RAFT_CHECKERS, KnownBug, Signature

KNOWN_BUGS = (
    KnownBug(
        "https://github.com/canonical/raft/issues/386",
        name="dqlite-386",
        title="two leaders in one term",
        since="1",
        newest_affected="1.11.5",
        signature=Signature(RAFT_CHECKERS, ("election_safety",)),
    ),
)
