"""Readers of history files. ``formats.read_history`` reads any file, and ``recorded.read_recorded`` a run's."""
