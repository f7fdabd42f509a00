"""What a correct etcd answers to each request of its API. No module here does any I/O."""
