"""Servers with seeded bugs (mutants), and the benchmark that measures which of raftmon's commands catch them."""
