"""The requests and results that the search over messages exchanges with its workers."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from raftmon.driver.tools.search.engine.report import verdict_of
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.incidents import SearchIncident, drop_repeats
from raftmon.driver.tools.trials.repeats import Policy, Repeats

POLICY = Policy.MAJORITY
"""An order of messages is meant to be deterministic, so its failure must show in most repeats."""


@dataclass(frozen=True, slots=True)
class StopSignal:
    """Ends searches in other processes, through a ``file`` that all of them see. Without a file, it is never set."""

    file: Path | None = None

    def set(self) -> None:
        """Let all searches end. One that is shrinking a finding completes that first."""
        if self.file is not None:
            self.file.touch()

    def abort(self) -> None:
        """Let all searches end, without further shrinking."""
        if self.file is not None:
            self.file.write_text("abort")

    def is_set(self) -> bool:
        """Whether ``set`` or ``abort`` was called."""
        return self.file is not None and self.file.exists()

    def is_aborted(self) -> bool:
        """Whether ``abort`` was called."""
        return self.file is not None and self.file.exists() and self.file.stat().st_size > 0


@dataclass(frozen=True, slots=True)
class ReplayRequest:
    """Steps of the scenario ``file``, to be run several ``times``."""

    file: str
    steps: tuple[str, ...]
    times: int


@dataclass(frozen=True, slots=True)
class ClusterRequest:
    """The work of one cluster: a search for ``seconds``, or a ``replay``. A finding is shrunk for ``shrink_s``.

    ``copies``, ``losses``, ``late`` and ``never`` are as in ``MessageSearchConfig``.
    """

    subject: Subject
    seed: int
    seconds: float = 0.0
    shrink_s: float = 60.0
    copies: float = 0.0
    losses: float = 0.0
    late: float = 0.0
    never: tuple[str, ...] = ()
    corpus: Path | None = None
    learns: bool = False
    """Whether schedules that reached new states are mutated. Otherwise every schedule is new."""
    replay: ReplayRequest | None = None
    stop: StopSignal = field(default_factory=StopSignal)
    earlier_schedules: int = 0
    """The schedules of the clusters that this one replaces. Its own are numbered after them."""
    scenario_folder: Path = Path()
    """The folder from which a scenario file names the user's adapter and codecs."""


@dataclass(slots=True)
class FoundSchedule:
    """A schedule that caused a violation, which ``sentence`` describes.

    ``of`` counts the repeats, and ``again`` counts the repeats that reproduced the violation. ``schedules`` is the
    number of schedules that it took to find it. ``length`` is the original number of steps, ``steps`` are the steps
    left after shrinking, and ``trace`` has their effects. ``beyond_tcp`` describes what they do to messages that TCP
    never does, or is empty. ``scenario`` is the text of its scenario file, and ``file`` is where that was written.
    """

    sentence: str
    steps: list[str]
    trace: list[str]
    length: int
    schedules: int
    seconds: float
    again: int = 0
    of: int = 0
    shrunk_s: float = 0.0
    beyond_tcp: str = ""
    seed: int = 0
    known_as: str | None = None
    scenario: str = ""
    file: Path | None = None

    @property
    def repeatable(self) -> bool:
        """Whether most repeats showed the violation."""
        return POLICY.accepts(Repeats(shown=self.again, quiet=self.of - self.again))

    @property
    def verdict(self) -> str:
        """Return ``not repeatable``, ``known as BUG`` or ``new``."""
        return verdict_of(self.repeatable, self.known_as)

    def to_json(self) -> dict[str, Any]:
        """Return the fields for ``--json``."""
        fields = {name: value for name, value in asdict(self).items() if name not in ("known_as", "scenario", "file")}
        fields["verdict"] = self.verdict
        if self.file is not None:
            fields["file"] = str(self.file)
        return fields


@dataclass(frozen=True, slots=True)
class ReplayRun:
    """One run of a replay. ``trace`` has each executed step with its effect. ``failure`` is None if all was right."""

    trace: list[tuple[str, str]]
    failure: str | None


@dataclass(slots=True)
class ClusterResult:
    """The result of one or more clusters.

    ``seconds`` is the time for new schedules, of which ``reset_s`` went into making the nodes' logs equal. ``orders``
    counts distinct schedules, and ``new`` counts new states. ``stopped`` is the reason for an early end, or None.
    """

    schedules: int = 0
    steps: int = 0
    seconds: float = 0.0
    reset_s: float = 0.0
    orders: int = 0
    new: int = 0
    found: list[FoundSchedule] = field(default_factory=list)
    incidents: list[SearchIncident] = field(default_factory=list)
    stopped: str | None = None
    broke_rule: bool = False
    replays: list[ReplayRun] = field(default_factory=list)

    @property
    def repeatable(self) -> bool:
        """Whether a finding is repeatable. The search ends then."""
        return any(finding.repeatable for finding in self.found)

    def add(self, other: ClusterResult) -> None:
        """Add the counts and findings of another cluster. ``seconds`` and ``stopped`` stay as they are."""
        self.schedules += other.schedules
        self.steps += other.steps
        self.reset_s += other.reset_s
        self.orders += other.orders
        self.new += other.new
        self.found += other.found
        self.incidents = drop_repeats([*self.incidents, *other.incidents])
