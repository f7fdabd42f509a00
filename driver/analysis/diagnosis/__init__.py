"""Finds the cause of an anomaly, by comparing the clients' history, the recorded messages and the nodes' stores.

``evidence`` defines the known facts, ``collect`` gathers them from a run's folder, ``judge`` names a cause in one
sentence, and ``explain`` combines them for ``raftmon explain``, the summary and the report.
"""
