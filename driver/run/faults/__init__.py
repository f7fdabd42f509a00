"""Faults: what happens to a cluster during a run, when it happens, and how it is healed."""
