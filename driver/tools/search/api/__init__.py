"""Random programs over a server's complete API (``raftmon search --only api``), for any system."""
