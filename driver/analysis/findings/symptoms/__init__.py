"""Step 3: what was observed. A detector measures, and yields a ``Symptom``. It writes no sentence.

To add one:
1. Add its ``Sign`` to ``signs.py``, with the causes that can produce it. A new cause is a record in ``../causes.py``.
2. Write a function from ``Traffic`` to symptoms. ``find_lossy_links`` in ``losses.py`` is a short example.
3. List it in ``detectors.py``, with what it needs to see.
4. Give the sign its sentences in ``../words/wordings.py``.

A detector need not rule out other troubles: step 4 drops a symptom that a cause of a lower rank explains.
"""
