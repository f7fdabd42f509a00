"""What the user's applications did in a run: their events, the holders of their locks, and the verdict on them."""
