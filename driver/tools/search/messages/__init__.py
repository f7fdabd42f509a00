"""Searches over the order in which messages are delivered."""
