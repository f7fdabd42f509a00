"""``raftmon test raft``: a directed test per statement of Raft. Sections are those of Ongaro's thesis (2014)."""
