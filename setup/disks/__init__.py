"""A node's disk under test: a FUSE filesystem that records what was synced, and can fail on request.

``pages`` models which data a power cut loses, and ``journal`` which names. ``filesystem`` serves the calls (mfusepy),
and ``hidden`` keeps removed files that are still open. ``__main__`` is the process, one per node. ``disk`` is the
driver's handle, and decides which calls are slow or fail. ``libfuse`` finds the library.
"""
