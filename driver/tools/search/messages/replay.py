"""Repeats the steps of a scenario file, for ``raftmon replay FILE.py`` and ``raftmon shrink FILE.py``."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages.records import ClusterRequest, FoundSchedule, ReplayRequest
from raftmon.driver.tools.search.messages.worker import MessageWorker
from raftmon.driver.tools.trials.worker import WorkerSite
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole


@dataclass(frozen=True, slots=True)
class ReplayedSteps:
    """The result of running steps ``of`` times on ``subject``.

    ``shown`` runs had a violation, first ``sentence``. ``same`` counts the runs in which every step had the usual
    effect, and ``differs`` describes how another one differed. ``found`` is the finding if the steps were shortened.
    """

    subject: Subject
    shown: int
    of: int
    same: int
    sentence: str | None
    differs: str | None
    found: FoundSchedule | None

    def to_json(self) -> dict[str, Any]:
        """Return the fields for ``--json``."""
        return {
            "system": self.subject.system,
            "server": self.subject.server,
            "shown": self.shown,
            "of": self.of,
            "same": self.same,
            "sentence": self.sentence,
            "differs": self.differs,
            "found": self.found and self.found.to_json(),
        }


class ScenarioSteps(NamedTuple):
    """The steps of a scenario file, and the system on which they run."""

    subject: Subject
    steps: list[str]


def steps_of(file: str) -> ScenarioSteps:
    """Return the steps of a scenario file. Raises InputError if it has none."""
    loaded = load_scenario(file)
    steps = loaded.data.get("STEPS")
    if not isinstance(steps, str):
        raise InputError(f"{file} has no STEPS of a schedule: raftmon reproduce plays it")
    scenario = loaded.scenario
    server = loaded.server(loaded.affected)
    subject = Subject(scenario.system, server, dict(scenario.options), scenario.codecs, loaded.peers)
    return ScenarioSteps(subject, steps.splitlines())


def steps_again(
    file: str,
    store: Path,
    say: Callable[[str], None],
    *,
    times: int = 10,
    shrink_s: float = 0.0,
    output: Path | None = None,
) -> ReplayedSteps:
    """Run a file's steps ``times`` times on the first version that it names. Raises InputError if it has no steps.

    With ``shrink_s``, a failure is shrunk for that long, and written to the scenario file ``output``.
    """
    subject, steps = steps_of(file)
    request = ClusterRequest(
        subject,
        seed=1,
        shrink_s=shrink_s,
        replay=ReplayRequest(file, tuple(steps), times),
        scenario_folder=Path(output or file).parent,
    )
    result = MessageWorker(f"search-{subject.name}", WorkerSite(store)).execute(request, say)

    finding = next(iter(result.found), None)
    if finding is not None and output is not None:
        write_whole(output, finding.scenario)

    # The most frequent trace counts as the usual one.
    traces = [run.trace for run in result.replays]
    usual = max(traces, key=traces.count)
    unusual = [trace for trace in traces if trace != usual]
    failures = [run.failure for run in result.replays if run.failure is not None]
    return ReplayedSteps(
        subject,
        shown=len(failures),
        of=len(traces),
        same=traces.count(usual),
        sentence=failures[0] if failures else None,
        differs=_describe_difference(usual, unusual[0]) if unusual else None,
        found=finding,
    )


def _describe_difference(usual: list[tuple[str, str]], other: list[tuple[str, str]]) -> str:
    """Describe where two lists of (step, effect) first differ."""
    for number, (usual_pair, other_pair) in enumerate(zip(usual, other, strict=False), start=1):
        step, effect = usual_pair
        other_step, other_effect = other_pair
        if step != other_step or effect != other_effect:
            return f"step {number}, {step}: {effect or 'nothing'}; else, {other_step}: {other_effect or 'nothing'}"
    return f"{len(usual)} steps, else {len(other)}"
