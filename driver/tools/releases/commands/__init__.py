"""The commands ``bisect``, ``upgrade-check``, ``change-check`` and ``atlas``."""
