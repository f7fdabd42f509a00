"""``raftmon compare --scenarios``: the published experiments on consensus under network faults, on several systems.

``published`` has the experiments and their measures. ``play`` runs one of them, and ``tables`` shows the results.
"""
