"""Reports the options of ``raftmon check`` that do not apply to its input.

Scripts pass one set of options to many kinds of files, so such an option gets a warning. It is refused if the verdict
would mislead: an *invalid* that the option was meant to excuse, or any verdict of another checker than the chosen one.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from raftmon.driver.checkers.base import Checker, Valid
from raftmon.driver.checkers.supported_operations import Understanding
from raftmon.setup.errors import InputError
from raftmon.setup.util.notices import notify_once

_EXCUSING = ("--skew-ms", "--level", "--initial")
_CHOOSING = "--checker or --model"
_DEFAULT_LEVELS = (None, "linearizable", "strict-serializable")


def find_ignored_on_history(arguments: argparse.Namespace, checkers: Sequence[Checker]) -> dict[str, str]:
    """Return the reason for each given option that these checkers of a history ignore."""
    given = {
        "--skew-ms": arguments.skew_ms,
        "--closed": arguments.closed,
        "--strict": arguments.strict,
        "--tls-keys": arguments.tls_keys,
    }
    ignored = {option: "it applies to captures, and this is a history" for option, value in given.items() if value}

    has_levels = any(isinstance(checker, Understanding) and "level" in checker.kind.options for checker in checkers)
    if arguments.level not in _DEFAULT_LEVELS and not has_levels:
        ignored["--level"] = f"the checker {checkers[-1].name} has no levels"
    return ignored


def find_ignored_on_capture(arguments: argparse.Namespace) -> dict[str, str]:
    """Return the reason for each given option that the check of a capture ignores."""
    given = {
        _CHOOSING: bool(arguments.checker),
        "--level": arguments.level not in _DEFAULT_LEVELS,
        "--initial": arguments.initial is not None,
        "--format": arguments.format != "auto",
        "--per-key": arguments.per_key,
        "--explain": arguments.explain,
    }
    return {option: "it applies to histories, and this is a capture" for option, value in given.items() if value}


def report_ignored(ignored: dict[str, str], verdict: Valid) -> None:
    """Warn about each ignored option. Raises InputError if one of them makes the verdict misleading."""
    for option, reason in ignored.items():
        if option == _CHOOSING or (verdict is Valid.NO and option in _EXCUSING):
            raise InputError(f"{option} could change the verdict, but {reason}: leave it out")
        notify_once(f"{option} has no effect: {reason}")
