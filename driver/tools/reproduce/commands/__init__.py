"""The commands ``reproduce`` and ``scenario``."""
