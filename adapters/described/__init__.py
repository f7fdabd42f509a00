"""Systems that a TOML file describes (docs/your-raft.md)."""
