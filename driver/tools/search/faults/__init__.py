"""``raftmon explore``: searches for violations, guided by the cluster states that the messages show.

``generator`` draws and changes schedules, ``worker`` runs them on a warm cluster, and ``search`` learns from them.
"""
