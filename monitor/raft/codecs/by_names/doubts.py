"""The rules that rely on each part of a message. They are not checked if that part is missing or not understood."""

from __future__ import annotations

from raftmon.monitor.raft.conformance.rules import RULES, WHOLE_RECORD
from raftmon.monitor.raft.violations import INVARIANTS

ALL = (*INVARIANTS, *RULES)
OF_UNKNOWN_MESSAGES = (*WHOLE_RECORD, "vote_log")
OF_LOG_ENDS = ("vote_log", "log_kept", "leader_append_only", "previous_entry", "commit_own_term")
OF_VOTES = (*OF_LOG_ENDS, "one_vote", "vote_own", "vote_asked", "leader_majority", "term_remembered")
OF_ACKS = (
    "commit_majority",
    "commit_own_term",
    "previous_entry",
    "log_kept",
    "vote_log",
    "ack_true",
    "snapshot",
    "sent_all",
)
OF_COMMITS = ("commit_majority", "commit_own_term", "leader_completeness", "state_machine_safety", "sent_all")
OF_LOGS = (*OF_ACKS, *OF_COMMITS, "log_matching", "leader_append_only")

BY_ROLE = {
    "term": ALL,
    "lastLogIndex": OF_LOG_ENDS,
    "lastLogTerm": OF_LOG_ENDS,
    "voteGranted": OF_VOTES,
    "prevLogIndex": OF_LOGS,
    "prevLogTerm": OF_LOGS,
    "entries": OF_LOGS,
    "leaderCommit": OF_COMMITS,
    "success": (*OF_ACKS, "no_stale_append", "one_role"),
    "lastIncludedIndex": OF_ACKS,
}
