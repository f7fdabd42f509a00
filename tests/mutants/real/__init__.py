"""The bugs that really happened, put back into etcd, and their measurement against `raftmon test all`."""
