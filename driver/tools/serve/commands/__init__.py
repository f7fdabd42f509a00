"""The command ``raftmon serve``."""
