"""The keys ``init`` and ``join``: commands before a node's first start, flags for it, and requests that follow it."""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.described.client import ClientProtocol, quote_response
from raftmon.adapters.described.templates import Words, expand_variables, parse_command
from raftmon.adapters.described.transports import RequestTemplate
from raftmon.adapters.user_programs import SCRIPT_SUFFIXES, check_no_comment, split_words
from raftmon.setup.errors import InputError

_FLAGS = re.compile(r"-|\+\s")
_VARIABLE = re.compile(r"[A-Za-z_]\w*=")
_REQUEST = re.compile(r"([A-Z]+\s+)?\w+://")
_PROGRAM = re.compile(r"\.{0,2}/|\{here\}/|\$\{?SERVER|(tcp|grpc)://")
_BEFORE = "before:"
_RETRY_S = 0.3
_MIN_REQUEST_S = 2.0
_LONGEST_REQUEST_S = 20.0


class FormingSteps:
    """The value of ``init`` or ``join``. Raises InputError.

    ``variables`` and ``flags`` are templates of words for the node's command. ``preparations`` are those of
    the commands that precede it, whose programs may be in ``here``. ``requests`` are the other templates.
    """

    def __init__(self, value: str | Sequence[str], here: Path = Path(), server: str | None = None) -> None:
        self.preparations: list[list[str]] = []
        self.variables: list[str] = []
        self.flags: list[str] = []
        self.requests: list[str] = []

        steps = [step.strip() for step in ([value] if isinstance(value, str) else value)]
        for previous, step in zip(["", *steps], steps, strict=False):
            _check_step(step, previous)
            if step.startswith(_BEFORE):
                self.preparations.append(parse_command(step.removeprefix(_BEFORE), here, server))
            elif _FLAGS.match(step):
                self.flags += map(expand_variables, split_words(step.removeprefix("+")))
            elif _VARIABLE.match(step) and all(map(_VARIABLE.match, split_words(step))):
                self.variables += map(expand_variables, split_words(step))
            else:
                self.requests.append(step)

    def extend_command(self, argv: Sequence[str]) -> list[str]:
        """Return a node's command with the variables before it, and the flags at ``{flags}`` or else at its end."""
        place = argv.index("{flags}") if "{flags}" in argv else len(argv)
        return [*self.variables, *argv[:place], *self.flags, *argv[place + 1 :]]


def _check_step(step: str, previous: str) -> None:
    """Raise InputError if a step has a comment, or is the argument of a flag in the previous step."""
    if not _REQUEST.match(step):
        check_no_comment(step)

    # The step of a real command has arguments, or is a program.
    is_step = len(step.split()) > 1 or _FLAGS.match(step) or _VARIABLE.match(step) or _PROGRAM.match(step)
    if _FLAGS.match(previous) and not (is_step or step.endswith(SCRIPT_SUFFIXES) or shutil.which(step)):
        raise InputError(f'{step} would run as a command: each item of a list is a step, so write "{previous} {step}"')


def send_until_accepted(
    request: RequestTemplate, find_words: Callable[[], Words], protocol: ClientProtocol, deadline_s: float
) -> str | None:
    """Repeat a request until it succeeds. Return why it did not by the deadline, or None.

    A request without a response may have taken effect, so that the server rejects it from then on. Such a rejection
    ends the attempts, too. Whether the cluster has formed is checked afterwards in any case.
    """
    may_have_succeeded = False
    while True:
        channels: dict[str, Any] = {}
        timeout_s = min(_LONGEST_REQUEST_S, max(_MIN_REQUEST_S, deadline_s - time.monotonic()))
        try:
            response = request.send(find_words(), timeout_s, channels)
        except (Definite, Indefinite) as error:
            may_have_succeeded |= isinstance(error, Indefinite)
            failure = str(error)
        else:
            if not protocol.is_refusal(response) and (protocol.is_success(response) or may_have_succeeded):
                return None
            failure = f"the response was {quote_response(response)}"
        finally:
            for channel in channels.values():
                channel.close()

        if time.monotonic() > deadline_s:
            return failure
        time.sleep(_RETRY_S)
