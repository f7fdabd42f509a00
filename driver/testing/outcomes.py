"""The ways in which a test with a cluster ends, and the notes and sightings that report what happened in it."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import NamedTuple, NoReturn

import pytest

from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import NotInTime, find_mark


class Ending(enum.StrEnum):
    """How a test ended. ``ERROR`` is a failure of raftmon, an adapter or the machine, and ``BAD_INPUT`` the user's."""

    OK = "ok"
    KNOWN_BUG = "known bug"
    FAILED = "failed"
    NOT_SET_UP = "not set up"
    UNKNOWN = "unknown"
    NOT_APPLICABLE = "not applicable"
    ERROR = "error"
    BAD_INPUT = "bad input"


HARMLESS = (Ending.OK, Ending.NOT_APPLICABLE, Ending.KNOWN_BUG)
"""The endings of a test that does not make its session fail."""
UNDECIDED = (Ending.NOT_SET_UP, Ending.UNKNOWN)
"""The endings of a test that neither passed nor found a violation. Only such a test is attempted again."""


class BadVerdict(AssertionError):
    """The verdict on a test's run is invalid (``Ending.FAILED``) or unknown."""

    def __init__(self, ending: Ending, message: str) -> None:
        super().__init__(message)
        self.ending = ending


class NotSetUp(AssertionError):
    """The test could not create the condition that it names, so it proves nothing.

    The test fails under pytest. ``raftmon test`` exits with status 2 unless another test found a violation.
    """


NEEDS_FUSE = "needs_fuse"
"""The keyword, for ``-k``, of each test whose cluster has ``disks``."""


class NoFuse(NotSetUp):
    """The machine cannot give the nodes raftmon's disks. Another attempt would end in the same way."""

    def __init__(self, missing: str, obstacle: str) -> None:
        super().__init__(f"{missing}, because {obstacle}. To omit such tests, give -k 'not {NEEDS_FUSE}'")


class Undecided(AssertionError):
    """The server was slower than the test waits, and promises no time. The test ends as unknown."""


class RuleBroken(AssertionError):
    """The system broke the property that the test checks. The message is shown without a traceback."""


class Stuck(RuleBroken):
    """The messages prove that a connected majority does not make progress. It names its Raft group.

    ``symptom`` is the kind of the stall, as listed in ``KnownBug.symptoms``.
    """

    def __init__(self, message: str, symptom: str = "") -> None:
        super().__init__(message)
        self.symptom = symptom


class LeaderHidden(NotInTime):
    """Neither the adapter nor the messages can name a leader. A test that needs one is not applicable."""


class RaftmonWarning(UserWarning):
    """A rule or cut of a test changed nothing, or a check did not count. ``pytest -W error`` fails such a test."""


class NeverEntered(InputError):
    """A test has created a fault or rule for a ``with`` block, and has not entered it."""


class HasKnownBug(pytest.xfail.Exception):  # type: ignore[name-defined,misc]
    """The server has shown a bug that its version is known to have. pytest reports an expected failure."""


_FAILED_REQUEST = "raftmon_failed_request"


def mark_failed_request(error: BaseException, how: str) -> None:
    """Mark the error of a legal request whose excuse holds only if it is chance. Equal failures have one ``how``."""
    setattr(error, _FAILED_REQUEST, how)


def find_failed_request(error: BaseException | None) -> str:
    """Return the mark of an error or of one of its causes, or an empty text."""
    return find_mark(error, _FAILED_REQUEST) or ""


def not_applicable(reason: str) -> NoReturn:
    """End a test of something that the system does not offer or promise. pytest reports it as skipped."""
    pytest.skip(reason)


class Sighting(NamedTuple):
    """An anomaly with this ``symptom`` in a test of ``feature``. It has plain values, because reports are serialized.

    ``bug`` is the name or else the link of the known bug that explains it, and empty if none does. The server's
    ``version`` is set only for a known bug. From these records, ``raftmon test`` tells each distinct bug once.
    """

    feature: str
    symptom: str
    sentence: str
    bug: str = ""
    version: str = ""


# A process runs one test at a time, and the plugin takes the notes and the sightings after each of its phases.
_notes: list[Callable[[], str]] = []
_sightings: list[Sighting] = []


def note(text: str) -> None:
    """Add an observation to the running test's line, such as ``term 2 -> 3``. Further lines are printed below it."""
    note_later(lambda: text)


def note_later(describe: Callable[[], str]) -> None:
    """Add a note whose text is made when the test's line is."""
    _notes.append(describe)


def take_notes() -> list[str]:
    """Return the notes since the last call."""
    notes = [describe() for describe in _notes]
    _notes.clear()
    return notes


def record_sighting(sighting: Sighting) -> None:
    """Add a sighting to the running test's result."""
    _sightings.append(sighting)


def take_sightings() -> list[Sighting]:
    """Return the sightings since the last call."""
    sightings = list(_sightings)
    _sightings.clear()
    return sightings
