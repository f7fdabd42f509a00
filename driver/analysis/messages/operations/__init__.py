"""Follows one client operation through the recorded messages, for ``raftmon messages --trace op:N`` and the report."""
