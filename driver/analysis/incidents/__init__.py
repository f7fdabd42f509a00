"""Incidents: each outage with its causes, and with phases that add up to its length.

An obstacle (``obstacles``) is something that was awaited, between two recorded facts. ``acts`` has those that faults
and rules made, ``recovery`` those that follow them, ``failovers`` the times without a leader, and ``clients`` what the
clients did and were told. ``phases`` gives each moment of an outage to one of them. ``record`` has the result and its
only wording.
"""
