"""Finds which member is in trouble and why, from the packets between members alone. Start with ``diagnose.py``."""
