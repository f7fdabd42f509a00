"""Protects users from code in recorded runs of other people: Python files, servers and their flags."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.setup.errors import InputError


def check_code(code: Sequence[str], where: object, *, trusted: bool) -> None:
    """Raise InputError if a run refers to ``code`` and is not ``trusted``. ``where`` is the run.

    Every command that would load or start such code calls this first.
    """
    if code and not trusted:
        raise InputError(
            f"{where} names code that would be run on this machine ({', '.join(code)}): review it, and give --trust "
            "if you trust the run's source"
        )
