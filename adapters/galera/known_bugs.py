"""The known bugs of Galera that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Signature

KNOWN_BUGS = (
    KnownBug(
        "https://jepsen.io/blog/2026-03-16-mariadb-galera-cluster-12.1.2",
        name="galera-stale-read",
        title="a read through another node misses a write that was acknowledged",
        since="10.1",
        newest_affected="10.11",
        remedy="configure wsrep_sync_wait=7",
        signature=Signature(("register",), ("stale-read",)),
    ),
)
