"""Recognizes the kind of a user's file by its name."""


def has_suffix(name: object, *suffixes: str) -> bool:
    """Whether a name or a path ends with one of the suffixes, in capitals or not."""
    return str(name).lower().endswith(suffixes)
