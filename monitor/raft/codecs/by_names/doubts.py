"""The properties that rely on each part of a message. They are not checked if it is missing or not understood."""

from __future__ import annotations

from raftmon.monitor.raft.conformance.rules import ALL_RULES, WHOLE_RECORD, Part


def _list_relying_on(*parts: Part) -> tuple[str, ...]:
    return tuple(name for name, rule in ALL_RULES.items() if set(parts) & set(rule.relies_on_parts))


ALL = tuple(ALL_RULES)
OF_UNKNOWN_MESSAGES = (*WHOLE_RECORD, "vote_log")
OF_LOG_ENDS = _list_relying_on(Part.LOG_ENDS)
OF_VOTES = _list_relying_on(Part.VOTES, Part.LOG_ENDS)
OF_ACKS = _list_relying_on(Part.ACKS)
OF_COMMITS = _list_relying_on(Part.COMMITS)
OF_LOGS = _list_relying_on(Part.ENTRIES, Part.ACKS, Part.COMMITS)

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
