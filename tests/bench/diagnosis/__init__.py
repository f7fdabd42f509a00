"""The benchmark of ``raftmon explain``: troubles are injected into etcd, and diagnosed from tcpdump's captures."""
