"""The command ``raftmon step``."""
