"""Scenarios: short programs that show a known bug. The script ``regressions`` and ``raftmon reproduce`` play them.

``scenario`` defines a scenario, ``stage`` is its interface to the cluster, ``loader`` finds it, and ``execution`` plays
it once.
"""
