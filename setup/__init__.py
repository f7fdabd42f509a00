"""The lowest layer: sandbox, topology, network namespaces, firewall, processes. Knows neither packets nor Raft."""

import time

IMPORTED_NS = time.time_ns()
"""A source file that changed after this time may differ from the code that runs."""

if __name__ == "setup":  # a program in a checkout's root imports the module of that name that raftmon once had
    from raftmon.setup.old_names import take_over

    take_over(__name__)
