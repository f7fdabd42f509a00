"""The sandbox, and the processes in it: start, signals, limits and clocks."""
