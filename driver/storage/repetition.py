"""Reads how to repeat a run that Python code has steered: a test, or an attempt at a scenario.

Such a run has no plan, so ``raftmon run`` cannot repeat it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.setup.util.shell_commands import format_command

TEST = "test"
"""The field of config.json with a test's ``title``, the words of its ``command``, and the ``folder`` to run it in."""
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


def read_repetition(run: RunFolder) -> Repetition | None:
    """Return what has steered a run. None for all other runs."""
    saved = run.read(CONFIG)
    if isinstance(saved.get("scenario"), str):
        return _repeat_scenario(saved, run.config.get("seed", 0))

    match saved.get(TEST):
        case {"title": str(title), "command": ["raftmon" | "pytest", *_] as words, "folder": str(folder)}:
            return Repetition(TEST, title, format_command(*words), folder)

    # Older releases recorded neither a test's options nor its command.
    name = run.path.parent.name
    if "faults" not in run.config and (name.startswith("test-") or "thorough" in saved):
        return Repetition(TEST, run.results().get("test", {}).get("title") or name.removeprefix("test-"))
    return None


def make_fault_namer(run: RunFolder | None) -> Callable[[str], str]:
    """Return a function that gives a test's fault, in a text for people, the name by which the user chose the test."""
    repetition = run and read_repetition(run)
    typed = repetition.title.replace(" ", "-") if repetition else ""
    if typed not in FAULTS_OF_TESTS:
        return str
    return partial(re.compile(rf"(?<![\w/-]){FAULTS_OF_TESTS[typed]}(?![\w/-])").sub, typed)


def _repeat_scenario(saved: dict[str, Any], seed: object) -> Repetition:
    side = "control" if saved.get("control") else "affected"
    words = ["raftmon", "reproduce", saved.get("where") or saved["scenario"], "--only", side, "--seed", seed]
    if saved.get("server"):
        words += [f"--{side}", saved["server"]]
    return Repetition("scenario", saved["scenario"], format_command(*words))
