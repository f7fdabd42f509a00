"""Systems under test, one folder per system: how to start a node, and how to read, write and compare-and-set."""
