"""``raftmon step``: a debugger for a cluster that is stopped between steps (docs/step.md)."""
