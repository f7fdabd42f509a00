"""``raftmon compare --scenarios``: the published experiments on consensus under network faults, on several systems.

``published`` has the experiments and their measures, and ``program`` makes a scenario of each. ``campaign`` gives
them to the runner of scenarios, and ``tables`` shows the results.
"""
