"""The frozen mode of the fixture ``raft``. Only tests with the marker ``cluster(frozen=True)`` load it."""
