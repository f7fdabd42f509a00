"""Comparisons of systems and settings: ``raftmon compare``, ``sweep`` and ``reckon``.

``side_by_side`` compares failovers. ``published`` has the published experiments on consensus under network faults, and
``program`` makes a scenario of each. ``campaign`` plays them, and ``tables`` shows the results.
"""
