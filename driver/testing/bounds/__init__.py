"""Bounds on time, which hold only in the shipped scripts, and only where the adapter's traits declare them.

``catch_up`` bounds a node's lag after a heal, and ``../clients/refusals.py`` the failed writes after a request.
``backoff`` knows how long TCP may stay silent after a cut, and ``waits`` how much time a busy machine has taken.
"""
