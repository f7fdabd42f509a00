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
    # A new server saves its first snapshot without a sync (restore in FileTxnSnapLog.java), but syncs its log. After a
    # power cut it finds a log without a snapshot, and refuses to start. Seen on 3.8.0; we know of no report.
    KnownBug(
        "",
        name="zookeeper-empty-snapshot",
        title="a new server does not start after a power cut",
        crash="No snapshot found, but there are log entries",
        has_scenario=False,
    ),
)
