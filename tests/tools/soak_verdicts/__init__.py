"""Generated legal runs on correct servers, and checks of everything that raftmon says about them.

``plans`` draws a run from a seed, and ``execution`` runs it while ``processes`` watches the nodes. ``outputs`` collects
what raftmon says, and ``evidence`` what happened. ``checks`` compares the two. ``operations`` has runs of another kind.
"""
