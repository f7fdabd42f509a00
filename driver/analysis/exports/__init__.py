"""Exports a run to other formats: tables (``rows``), traces and spans (``traces``), or one zip file (``packed``)."""
