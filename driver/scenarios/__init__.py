"""``raftmon reproduce``: known bugs and published experiments as scenarios, each on affected and on control versions.

``scenario`` defines a scenario, ``stage`` is its interface to the cluster, ``loader`` finds it, ``execution`` runs it
once in a ``worker``, and ``runner`` repeats the attempts.
"""
