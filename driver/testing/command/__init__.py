"""The command ``raftmon test``: starts pytest on the scripts, runs several tests at a time, and prints results."""
