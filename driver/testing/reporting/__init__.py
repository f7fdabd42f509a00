"""What pytest and ``raftmon test`` report about a test: its outcome, warnings, golden files and kept runs."""
