"""The tests of the scripts ``requests``, ``operations`` and ``regressions`` (docs/feature-tests.md)."""
