"""Measures which nodes responded while a fault was active, and derives a CAP label."""
