"""The lowest layer: sandbox, topology, network namespaces, firewall, processes. Knows neither packets nor Raft."""
