"""Incidents: each outage with its causes, and with phases that add up to its length.

A *fact* is something that was recorded at one time, such as a kill or a vote. An *obstacle* is a time between two facts
in which a node or a link could not serve. If the leader n1 is killed, the obstacles are its downtime, the election
timeout, the election, and later its restart. They overlap. For each moment of an outage, the *culprits* are the
obstacles that kept the clients from a leader with a majority, and they name that moment's phase.

- ``obstacles`` defines these terms, and finds culprits.
- ``acts`` lists the obstacles that faults and rules made, ``recovery`` those that follow them, ``failovers`` the times
  without a leader, and ``clients`` what the clients did and were told.
- ``phases`` divides an outage. Start there to learn why an incident got a phase.
- ``record`` has the result and its only wording.
"""
