"""Compares the clients' history with the Raft log that the recorded messages show to be committed."""
