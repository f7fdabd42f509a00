"""``raftmon search``: looks for bugs in real servers (docs/search.md).

``api`` draws programs over a server's API, ``messages`` the order of delivery, and ``faults`` schedules of faults.
"""
