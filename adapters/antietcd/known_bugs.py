"""The known bugs of antietcd that runs recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import KnownBug

KNOWN_BUGS = (
    KnownBug(
        "",
        name="antietcd-locks",
        title="nodes crash after a leader change",
        since="1.3.1",
        newest_affected="1.3.1",
        remedy="--system-option use_locks=false avoids it",
        crash=" not locked",
    ),
)
