"""Each node's Raft log at a moment, as far as the messages prove it. Only ``reading.py`` does I/O."""
