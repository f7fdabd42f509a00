"""``raftmon reproduce``: plays known bugs as scenarios, each on affected and on control versions."""
