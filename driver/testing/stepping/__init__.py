"""Holds the messages of a cluster, and delivers them one by one: for frozen tests, ``raftmon step`` and the search."""
