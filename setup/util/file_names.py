"""Recognizes the kind of a file by its name."""

FILES_OF_PROGRAMS = ("applications.jsonl", "clients.pcapng")
"""A run has one of these if the user's programs were its clients."""


def has_suffix(name: object, *suffixes: str) -> bool:
    """Whether a name or a path ends with one of the suffixes, in capitals or not."""
    return str(name).lower().endswith(suffixes)
