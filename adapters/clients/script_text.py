"""Writes keys into the Python scripts of reports."""

from __future__ import annotations


def escape_braces(text: str) -> str:
    """Return text as a part of an f-string in which nothing is evaluated."""
    return text.replace("{", "{{").replace("}", "}}")


def prefixed_key(prefix: str, key: object) -> str:
    """Return the source of an f-string. ``prefix`` may name the script's variables, as ``{s}:``. ``key`` stays text."""
    return "f" + repr(prefix + escape_braces(str(key)))
