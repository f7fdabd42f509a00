"""Trials: run them on workers, repeat them, and remove what a failure does not need.

``pool`` keeps workers, locally or on Dask. ``repeats`` decides whether a failure is repeatable, and ``oracle`` does
this for whole runs. ``shrinker`` makes a failing case smaller. ``sweep`` has ``campaign`` execute a ``matrix`` of runs.
"""
