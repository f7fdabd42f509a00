"""Trials: repeat a finding, decide whether it is reproducible, and remove what it does not need.

``repeats`` decides whether a finding is reproducible, ``oracle`` does this for runs, and ``ddmin`` shortens lists
of steps, faults or rules. ``worker_process`` and ``pools`` run trials elsewhere. ``sweep`` runs a ``matrix`` of them.
"""
