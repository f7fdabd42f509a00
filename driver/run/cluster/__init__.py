"""A cluster under test: its nodes, its monitor process, its leader and its health."""
