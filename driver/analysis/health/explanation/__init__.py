"""Step 4: what explains the observations. ``steps.py`` has the order of the decisions."""
