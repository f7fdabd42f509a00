"""Trials: run them on workers, record them, repeat them, and remove what a failure does not need.

Begin with ``trial_pool``. It executes a ``trial``, and returns one of the ``rows``, which a ``ledger`` keeps. Below it,
``pool`` keeps workers, here or on Dask. A ``sweep`` is the ledger of a ``matrix`` of runs, and ``series`` chooses among
the ledgers of a repeated command. ``repeats`` decides whether a failure is repeatable, and ``oracle`` does this for
whole runs. ``shrinker`` makes a failing case smaller. ``scenario_runner`` repeats the attempts of a scenario.
"""
