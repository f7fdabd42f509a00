"""Readers of history files. ``formats.read_history`` is the entry point."""
