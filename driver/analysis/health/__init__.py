"""Says which member of a cluster is in trouble, and why, in five steps. No step changes the result of an earlier one.

1. ``members``: who is a member, and which packets are theirs.
2. ``visibility``: what the recording shows, and what it cannot show.
3. ``symptoms``: what was observed. To add a detector, start there.
4. ``explanation``: which cause and which member explain each symptom.
5. ``words``: the sentences, beginning with the facts of each member.

``diagnose.py`` runs the steps, ``record.py`` has their result, and ``columns`` holds packets and messages as arrays.
"""
