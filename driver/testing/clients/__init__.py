"""The fixtures ``clients`` and ``history``, faults under load, and power cuts during writes."""
