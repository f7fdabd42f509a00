"""The oracle of progress: a connected majority gets a leader, and each of its nodes catches up."""
