"""Latency and throughput over time as an SVG file, for a run or for a comparison of runs."""
