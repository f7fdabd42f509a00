"""Says what a recording shows of each member, and what can have caused it. No step changes an earlier one's result.

1. ``members``: who is a member, and which packets are theirs.
2. ``visibility``: what the recording shows, and what it cannot show.
3. ``observations``: what was seen. An ``Observation`` cites packets, and names no cause.
4. ``explanation``: an ``Explanation`` has the causes that an observation leaves possible, and its member.
5. ``words``: the sentences. Those about each member, and the condition, come from the observations alone.

``diagnose.py`` runs the steps, ``record.py`` has their result, and ``columns`` holds packets and messages as arrays.
"""
