"""Finds the cause of an anomaly, by comparing the clients' history, the recorded messages and the nodes' stores.

``evidence`` defines the known facts, and ``collect`` gathers them from a run's folder. ``explain`` presents the
cause for ``raftmon explain``, the summary and the report.
"""
