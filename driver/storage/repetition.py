"""Reads how to repeat a run that Python code has steered: a test, or an attempt at a scenario.

Such a run has no plan, so ``raftmon run`` cannot repeat it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raftmon.driver.storage.config import Config
from raftmon.setup.util.shell_commands import format_command

TEST = "test"
"""The kind of a test's ``Repetition``."""
FAULTS_OF_TESTS = {
    "isolate-leader": "full-partition",
    "isolate-any-node": "full-partition-one",
    "leader-loses-one-follower": "partial-partition",
    "leader-is-not-heard": "mute",
    "leader-hears-nothing": "deaf",
}
"""The tests of ``raftmon test partition`` that are not named after their fault. These names work as faults too."""


class Repetition(NamedTuple):
    """``kind`` is ``test`` or ``scenario``. ``command`` and its working ``folder`` are empty if they are unknown."""

    kind: str
    title: str
    command: str = ""
    folder: str = ""


def read_repetition(config: Config) -> Repetition | None:
    """Return what has steered a run. None for all other runs."""
    if config.scenario is not None:
        return Repetition("scenario", config.scenario, _format_scenario_command(config))
    if config.test is None:
        return None
    # The run may be untrusted, and its reader will paste this command.
    if config.test.command[:1] not in (("raftmon",), ("pytest",)):
        return Repetition(TEST, config.test.title)
    return Repetition(TEST, config.test.title, format_command(*config.test.command), config.test.folder)


def make_fault_namer(config: Config) -> Callable[[str], str]:
    """Return a function that gives a test's fault, in a text for people, the name by which the user chose the test."""
    repetition = read_repetition(config)
    typed = repetition.title.replace(" ", "-") if repetition else ""
    if typed not in FAULTS_OF_TESTS:
        return str
    return partial(re.compile(rf"(?<![\w/-]){FAULTS_OF_TESTS[typed]}(?![\w/-])").sub, typed)


def _format_scenario_command(config: Config) -> str:
    side = "control" if config.control else "affected"
    words = ["raftmon", "reproduce", config.where or config.scenario, "--only", side]
    words += ["--seed", config.settings.seed or "0"]
    if config.release:
        words += [f"--{side}", config.release]
    return format_command(*words)
