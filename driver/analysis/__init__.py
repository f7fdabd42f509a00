"""Verdicts, diagnoses, reports and exports. Nothing here starts a cluster."""
