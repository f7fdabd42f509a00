"""The known bugs of Redis that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import CLIENT_CHECKERS, KnownBug, Precondition, Signature

KNOWN_BUGS = (
    KnownBug(
        "https://aphyr.com/posts/283-jepsen-redis",
        name="redis-lost-writes",
        title="a failover loses acknowledged writes",
        since="2.8",
        newest_affected="7.0.15",
        remedy="no version is free of it; --system-option wait=1 has writes wait for a replica",
        # While the disk is busy, Redis writes its log up to 2 s late.
        after=[Precondition.RESTART, Precondition.LEADER_CHANGE],
        signature=Signature(CLIENT_CHECKERS),
    ),
)
