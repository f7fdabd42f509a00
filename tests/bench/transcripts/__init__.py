"""Measures how repeatable and how fast the frozen examples are."""
