"""Step 3: what was observed. A detector measures, and yields a ``Symptom``. It writes no sentence.

To add one:
1. Add its ``Sign`` to ``symptom.py``, with the causes that can produce it. A new cause is a record in ``../causes.py``.
   Put it after each cause that can produce it, and give it a row in docs/reference/causes.md.
   A sign without a cause becomes a note, and leaves the cluster healthy.
2. Write a function from ``PeerTraffic`` to symptoms. ``find_lossy_links`` is a short example for TCP, and
   ``find_failed_snapshots`` for Raft messages. A capture on one member (``traffic.capture_point``) has only its links.
3. List it in ``detectors.py``, with what it needs to see.
4. Give the sign its sentences in ``../words/wordings.py``. ``test_words.py`` lists the verbs and commands that advice
   may use. A new quantity needs a field of ``Symptom``, and a name in ``../words/fields.py``.
5. Try ``raftmon explain CAPTURE --findings``, and add the capture to ``TROUBLES`` in ``test_diagnose.py``.

No detector decides that a member is late: ``lateness.py`` does, from the waits that ``waits.py`` measures.
A detector need not rule out other troubles: ``../explanation/side_effects.py`` drops the side effects of each cause.
"""
