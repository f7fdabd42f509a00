"""Packets and messages as numpy arrays, so that no step of the diagnosis loops over them in Python."""
