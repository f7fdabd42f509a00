"""Step 4: what explains the symptoms. ``troubles.py`` has the order of the decisions."""
