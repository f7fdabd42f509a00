"""Exports a run to other formats: ``tables``, traces and spans (``traces``), or one zip file (``archive``)."""
