"""Freezes processes together with their clocks, so that they resume as if no time had passed."""
