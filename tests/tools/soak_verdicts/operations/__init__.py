"""Generated runs of what operators do, in which no correct server may be found *invalid*.

``catalogue`` lists the operations with their sources, and ``plans`` draws some from a seed. ``execution`` runs them as
a test with raftmon's fixtures, and reads the verdict. The other modules have the operations.
"""
