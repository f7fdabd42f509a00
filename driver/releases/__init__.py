"""``raftmon bisect``, ``upgrade-check``, ``change-check`` and ``atlas``: what releases and commits do.

``bisect`` runs scenarios on releases until ``bayesian_search`` finds one change. ``tables`` has the atlas's cells,
and sorts releases. ``atlas_page`` draws the tables.
"""
