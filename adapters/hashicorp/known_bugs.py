"""The known bugs of hashicorp/raft that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import RAFT_CHECKERS, KnownBug, Precondition, Signature

KNOWN_BUGS = (
    # Heartbeats are handled beside the main loop, and setCurrentTerm in raft.go compares nothing. So a heartbeat that
    # has passed its check of the term can overwrite the next term, for which the node has just become a candidate.
    # Its request for votes may also lack an entry that it acknowledges meanwhile. Issue 695, by Rohan Padhye and
    # Antithesis, is the first report of this race that we know of. It has another symptom (hashicorp-695).
    KnownBug(
        "https://github.com/hashicorp/raft/issues/695",
        name="hashicorp-old-term",
        title="a heartbeat that races with an election takes the node's term back",
        after=[Precondition.NO_RESTART],
        signature=Signature(RAFT_CHECKERS, ("old_term", "terms_monotonic", "log_kept")),
        has_scenario=False,
    ),
    # A follower with entries beyond a snapshot checks the next append against its log alone, and refuses it. In issue
    # 697, its entry at the snapshot's index has another term. With few trailing logs, that entry may also be compacted.
    KnownBug(
        "https://github.com/hashicorp/raft/issues/697",
        name="hashicorp-snapshot-loop",
        title="a follower with entries beyond a snapshot is sent that snapshot endlessly",
        newest_affected="1.8.0",
        symptoms=["snapshot loop"],
        has_scenario=False,
    ),
)
