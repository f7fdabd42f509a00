"""``raftmon reproduce``: known bugs and published experiments as scenarios, each on affected and on control versions.

``scenario`` defines a scenario, ``stage`` is its interface to the cluster, ``loading`` finds it, ``attempt`` runs it
once, and ``rounds`` repeats the attempts.
"""
