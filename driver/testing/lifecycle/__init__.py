"""The life of a test: its sandbox and its fork, and the start, the stop and the verdict of its cluster."""
