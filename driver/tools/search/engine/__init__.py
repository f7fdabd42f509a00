"""The engine of all searches: loop, time budget, confirmation, shrinking, recognition of known bugs, and report."""
