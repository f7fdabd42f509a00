"""``raftmon compare --scenarios``: the published experiments on consensus under network faults, on several systems.

``published`` has the experiments and their measures. ``worker`` runs one of them, and ``tables`` shows the results.
"""
