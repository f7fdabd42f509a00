"""The corpus of searches on disk, and the guide that chooses the next schedule.

A folder ``STORE/NAME/`` has ``states.txt`` (a state per line, in the order of discovery), ``schedules.jsonl`` (a
schedule per line, with the states that it reached) and ``curve.csv`` (a line per trial). All files are only appended
to. So a later search can continue, a killed search loses at most its last line, and parallel searches learn from each
other. ``format`` has the version of the format.
"""

from __future__ import annotations

import contextlib
import fcntl
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Set
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, Generic, Protocol, TypeVar

import orjson

from raftmon.setup.errors import InputError
from raftmon.setup.util.format_versions import check_format

CORPUS_FORMAT = 1
"""The version of the corpus format. A corpus without a file ``format`` has version 1."""
_CURVE_HEADER = "trial,seconds,states,new,failing,schedule\n"


class Playable(Protocol):
    """The interface of a schedule in a corpus."""

    @property
    def text(self) -> str:
        """Return the schedule as text for the user."""

    @property
    def mutated(self) -> bool:
        """Whether the schedule was made from another one."""

    def to_json(self) -> dict[str, Any]:
        """Return the schedule as JSON, which the function ``read`` of ``Corpus.open`` can parse."""


S = TypeVar("S", bound=Playable)


@dataclass(slots=True)
class KeptSchedule(Generic[S]):
    """A schedule that reached new states in ``cost_s`` seconds. ``chosen`` counts how often it was selected."""

    schedule: S
    states: Set[str]
    chosen: int = 0
    cost_s: float = 1.0


@dataclass(slots=True)
class Corpus(Generic[S]):
    """The states and schedules of all searches so far. ``folder`` is None if the corpus is only in memory.

    ``reached`` counts the trials that reached each state. States that every trial reaches are worth little.
    """

    folder: Path | None = None
    states: set[str] = field(default_factory=set)
    reached: Counter[str] = field(default_factory=Counter)
    kept: list[KeptSchedule[S]] = field(default_factory=list)
    curve: list[tuple[float, int]] = field(default_factory=list)
    _states_offset: int = 0  # bytes of states.txt
    _rarities: list[float] = field(default_factory=list)  # of ``kept``, until the next trial

    @classmethod
    def open(cls, folder: Path, read: Callable[[Mapping[str, Any]], S] | None) -> Corpus[S]:
        """Return the corpus in a folder, which is created if it is missing.

        Schedules for which ``read`` raises KeyError or InputError are skipped. If ``read`` is None, all schedules are.
        Raises InputError if the folder cannot be written, has other contents, or was written by a newer raftmon.
        """
        corpus = cls(folder)
        try:
            _prepare_folder(folder)
            corpus.hear_others()

            schedules_file = folder / "schedules.jsonl"
            if read is not None and schedules_file.exists():
                for line in schedules_file.read_bytes().splitlines():
                    corpus._load_schedule(line, read)
        except OSError as error:
            raise InputError(f"{folder} cannot be written ({error.strerror}): give --store another folder") from error
        return corpus

    def _load_schedule(self, line: bytes, read: Callable[[Mapping[str, Any]], S]) -> None:
        """Add the schedule of one JSON line, and count the states that it reached. An invalid line is skipped."""
        try:
            value = orjson.loads(line)
            schedule = read(value)
            states = frozenset(map(str, value["states"]))
            cost_s = float(value.get("cost_s", 1.0))
        except (orjson.JSONDecodeError, KeyError, TypeError, ValueError, InputError):
            return  # a torn last line, a fault of another version, or a schedule of another kind
        self.kept.append(KeptSchedule(schedule, states, cost_s=cost_s))
        self.reached.update(states)

    def hear_others(self) -> None:
        """Read the states that parallel searches have written since the last call."""
        if self.folder is None:
            return

        with (self.folder / "states.txt").open("rb") as file:
            file.seek(self._states_offset)
            # Another search may be in the middle of its last line.
            complete_lines, newline, _ = file.read().rpartition(b"\n")
        self.states.update(complete_lines.decode(errors="replace").split())
        self._states_offset += len(complete_lines) + len(newline)

    def add(self, schedule: S, states: Set[str], seconds: float, failing: str, *, cost_s: float = 1.0) -> int:
        """Count a trial, and keep its schedule if it reached new states. Return the number of new states."""
        self.hear_others()
        self._rarities.clear()  # a cache that depends on the counts

        new = [state for state in sorted(states) if state not in self.states]
        self.states.update(new)
        self.reached.update(states)
        if new:
            self.kept.append(KeptSchedule(schedule, frozenset(states), cost_s=cost_s))
        self.curve.append((seconds, len(self.states)))

        if self.folder is not None:
            if new:
                with (self.folder / "states.txt").open("a") as file:
                    file.write("\n".join(new) + "\n")
                with (self.folder / "schedules.jsonl").open("ab") as file:
                    line = {"states": sorted(states), "cost_s": cost_s, **schedule.to_json()}
                    file.write(orjson.dumps(line) + b"\n")
            with (self.folder / "curve.csv").open("a") as file:
                text = schedule.text.replace('"', "'")
                file.write(f'{len(self.curve)},{seconds:.1f},{len(self.states)},{len(new)},{failing},"{text}"\n')
        return len(new)

    def choose(self, random: Random) -> KeptSchedule[S] | None:
        """Draw a kept schedule to mutate, or return None if there is none.

        A schedule is more likely if it reached rare states, was seldom chosen, and is fast (AFLFast, CCS 2016).
        """
        if not self.kept:
            return None

        if not self._rarities:
            # Squared, or the many states that every trial reaches would outweigh the few that only this one did.
            worth = {state: 1 / count**2 for state, count in self.reached.items()}
            self._rarities = [sum(worth[state] for state in entry.states) for entry in self.kept]

        rated = zip(self._rarities, self.kept, strict=True)
        weights = [rarity / (1 + entry.chosen) / entry.cost_s for rarity, entry in rated]
        (chosen,) = random.choices(self.kept, weights)
        chosen.chosen += 1
        return chosen


@contextlib.contextmanager
def lock_corpus(folder: Path, *, fresh: bool) -> Iterator[None]:
    """Keep other searches from emptying a corpus during the block. ``fresh`` empties it first.

    Raises InputError if another search uses it then, and as ``Corpus.open`` does.
    """
    states_file = folder / "states.txt"
    with contextlib.ExitStack() as stack:
        try:
            if not (fresh and states_file.exists()):
                _prepare_folder(folder)
            states = stack.enter_context(states_file.open("r+b"))
            if fresh:
                fcntl.flock(states, fcntl.LOCK_EX | fcntl.LOCK_NB)
                states.truncate()
                for name in ("schedules.jsonl", "curve.csv"):  # runs of the same name are in this folder too
                    (folder / name).unlink(missing_ok=True)
                (folder / "format").write_text(f"{CORPUS_FORMAT}\n")
            fcntl.flock(states, fcntl.LOCK_SH)
        except BlockingIOError:
            raise InputError(f"another search uses {folder}: wait for it, or leave --fresh out") from None
        except OSError as error:
            raise InputError(f"{folder} cannot be written ({error.strerror}): give --store another folder") from error
        yield


def _prepare_folder(folder: Path) -> None:
    """Create the missing files of a corpus. Raises InputError if the folder has other contents or a newer format."""
    states_file = folder / "states.txt"
    if folder.exists() and any(folder.iterdir()) and not states_file.exists():
        raise InputError(f"{folder} exists and is not an exploration: give --name another name")
    folder.mkdir(parents=True, exist_ok=True)

    format_file = folder / "format"
    if format_file.exists():
        text = format_file.read_text(errors="replace").strip()
        check_format(folder, int(text) if text.isdecimal() else text, CORPUS_FORMAT)
    elif not states_file.exists():
        states_file.touch()
        format_file.write_text(f"{CORPUS_FORMAT}\n")

    if not (folder / "curve.csv").exists():
        (folder / "curve.csv").write_text(_CURVE_HEADER)


_MIN_REWARD = 0.1  # keeps a kind of schedule in use while it finds no new states
_NEWEST_WEIGHT = 0.3
"""Weight of the newest trial in the average of new states per second."""


@dataclass(slots=True)
class Guide(Generic[S]):
    """Chooses between new and changed schedules. It prefers the kind that recently found more new states per second."""

    corpus: Corpus[S]
    random: Random
    _new_states_per_s: dict[str, float] = field(default_factory=lambda: {"fresh": 1.0, "mutated": 1.0})

    def next(self, fresh: Callable[[], S], changed: Callable[[S, S | None], S]) -> S:
        """Return a new schedule or a mutated one, in proportion to how fast each kind has found new states.

        ``fresh()`` makes a new one. ``changed(parent, other)`` mutates ``parent``, perhaps with steps of ``other``.
        """
        share_of_fresh = self._new_states_per_s["fresh"] / sum(self._new_states_per_s.values())
        parent = None if self.random.random() < share_of_fresh else self.corpus.choose(self.random)
        if parent is None:
            return fresh()
        other = self.corpus.choose(self.random)
        return changed(parent.schedule, other.schedule if other else None)

    def learn(self, schedule: S, states: Set[str], seconds: float, failing: str = "", *, cost_s: float = 1.0) -> int:
        """Record the states that a trial reached. Return the number of new ones."""
        new = self.corpus.add(schedule, states, seconds, failing, cost_s=cost_s)

        # Update the moving average of new states per second for this kind of schedule.
        kind = "mutated" if schedule.mutated else "fresh"
        rate = (new + _MIN_REWARD) / cost_s
        self._new_states_per_s[kind] += _NEWEST_WEIGHT * (rate - self._new_states_per_s[kind])
        return new
