"""Network namespaces, firewall rules and the packet queue."""
