"""Step 3: what was seen. A detector measures, and yields an ``Observation`` with a ``Sign``. It knows no cause.

If a finding lacks its true cause, list that in ``../explanation/candidates.py`` instead of adding a detector.
A capture on one member (``traffic.capture_point``) has only its links, and shows no peer while that member is down.
No detector decides that a member is late: ``lateness.py`` does, from the waits that ``waits.py`` measures.
A detector need not rule out other problems: ``../explanation/side_effects.py`` drops the side effects of each cause.
"""
