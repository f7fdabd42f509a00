"""Step 2: what is visible of one cluster: its links, its heartbeats, the gaps of its capture, and its run."""
