"""The lowest layer: sandbox, topology, network namespaces, firewall, processes. Knows neither packets nor Raft."""

import time

IMPORTED_NS = time.time_ns()
"""A source file that changed after this time may differ from the code that runs."""
