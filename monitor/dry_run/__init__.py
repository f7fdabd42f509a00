"""Evaluates rules without a network, on written or recorded packets and messages."""
