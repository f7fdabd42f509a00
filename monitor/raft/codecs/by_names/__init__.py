"""The codec ``raft``, which reads the messages of any Raft by the names of their fields (docs/raft-by-names.md)."""
