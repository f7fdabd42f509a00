"""The fixture ``raft``: steers unmodified servers by deciding which of their messages arrive."""
