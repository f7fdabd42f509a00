"""The checks of what raftmon says about a legal run, one per module."""
