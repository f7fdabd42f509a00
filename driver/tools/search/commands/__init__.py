"""The commands ``search``, ``explore``, ``shrink`` and ``replay``."""
