"""Answers questions about recorded Raft messages, for ``raftmon messages`` and ``raftmon timeline``."""
