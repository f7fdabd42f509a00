"""The commands ``compare``, ``sweep`` and ``reckon``."""
