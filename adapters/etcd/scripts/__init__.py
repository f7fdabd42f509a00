"""The tests of the scripts ``requests``, ``operations`` and ``regressions`` (docs/testing.md)."""
