"""A rule that looks at every packet, and never acts."""


def packet(_view):
    return None
