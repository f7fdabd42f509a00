"""Which statements of etcd run under ``raftmon test all``."""
