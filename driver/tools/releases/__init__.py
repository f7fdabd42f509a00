"""Compares releases and commits, for ``raftmon bisect``, ``upgrade-check``, ``change-check`` and ``atlas``.

``bisect_runner`` has ``bisect`` run a scenario until ``bayesian_search`` finds one change. ``git`` and ``builds`` make
servers of commits. ``upgrade`` checks an upgrade, and ``regression`` a changed server. ``atlas`` measures the
``tables`` that ``atlas_page`` draws.
"""
