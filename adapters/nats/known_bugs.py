"""The known bugs of nats-server that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import (
    CLIENT_CHECKERS,
    IGNORED_CONDITION,
    RAFT_CHECKERS,
    KnownBug,
    Precondition,
    Signature,
)
from raftmon.driver.analysis.anomalies.step_patterns import (
    has_overtaken_message,
)

KNOWN_BUGS = (
    KnownBug(
        "",
        name="nats-figure8",
        title="a leader commits an entry of an earlier term by counting replicas",
        since="2.2",
        fixed_in=("2.12.6", "2.14.0"),
        fixed_source="https://github.com/nats-io/nats-server/pull/7955",
        signature=Signature(RAFT_CHECKERS, ("commit_own_term",)),
    ),
    KnownBug(
        "",
        name="nats-two-votes",
        title="a node votes twice in one term",
        since="2.2",
        fixed_in=("2.10.23", "2.11.0"),
        fixed_source="https://github.com/nats-io/nats-server/commit/2681ce0e4226bc6d9f134e703bfad65daea3daf6",
        after=[Precondition.POWER_CUT],
        signature=Signature(RAFT_CHECKERS, ("one_vote", "election_safety")),
    ),
    KnownBug(
        "",
        name="nats-late-heartbeat",
        title="a late heartbeat removes an acknowledged write",
        since="2.9.25",
        newest_affected="2.15.3",
        signature=Signature(RAFT_CHECKERS, ("leader_completeness",), schedule=has_overtaken_message),
    ),
    KnownBug(
        "https://github.com/nats-io/nats-server/issues/7564",
        name="nats-lazy-fsync",
        title="acknowledged writes are lost in a power cut",
        since="2.2",
        newest_affected="2.15.3",
        remedy="documented behaviour, unless you configure sync_interval: always",
        after=[Precondition.POWER_CUT],
        signature=Signature(CLIENT_CHECKERS),
    ),
    KnownBug(
        "https://github.com/nats-io/nats-server/issues/4320",
        name="nats-cas",
        title="several writers win one compare-and-set",
        since="2.2",
        fixed_in=("2.9.21", "2.10.0"),
        fixed_source="https://github.com/nats-io/nats-server/commit/244dda809cadf1deff33d08821696ba42b85cba5",
        signature=Signature(("register",), ("double-cas", IGNORED_CONDITION)),
    ),
    # A stream's leader has a plain subscription to its subjects (subscribeInternal in server/stream.go). So while a
    # deposed leader has not stepped down, both leaders get each publish, and both respond. A client takes the first
    # response, which may be the old leader's refusal. Seen on 2.15.1; we know of no report.
    KnownBug(
        "",
        name="nats-two-responses",
        title="a deposed leader refuses a compare-and-set that the new leader applies",
        after=[Precondition.TWO_LEADERS],
        signature=Signature(("register",), ("aborted-read",)),
        has_scenario=False,
    ),
)
