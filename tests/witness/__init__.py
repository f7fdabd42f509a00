"""Compares raftmon's message log and the effects of its rules with what etcd's nodes sent and received.

The nodes log each Raft message themselves (``tests/mutants/go/witness.go``). ``plans`` draws a run, ``play`` carries it
out, and ``node_logs`` and ``recording`` read the two accounts of it. ``pairing`` joins them. Then ``log_checks`` shows
that the log is true, and ``rule_checks`` that the logged actions are those of the rules.

Nothing here imports the monitor or the driver: raftmon is used through its commands, its files and its control socket.
"""
