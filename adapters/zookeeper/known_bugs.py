"""The known bugs of ZooKeeper that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import CLIENT_CHECKERS, KnownBug, Precondition, Signature

KNOWN_BUGS = (
    KnownBug(
        "https://issues.apache.org/jira/browse/ZOOKEEPER-4643",
        name="zookeeper-4643",
        title="an acknowledged write is truncated",
        since="3.8",
        fixed_in=("3.9.3",),
        fixed_source="https://github.com/apache/zookeeper/blob/release-3.9.3/zookeeper-server/src/main/java/org/apache/zookeeper/server/quorum/Learner.java",
        after=[Precondition.RESTART],
        signature=Signature(CLIENT_CHECKERS),
    ),
)
