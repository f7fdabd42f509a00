"""The request that the runner sends to a worker for one attempt, and the worker's result."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NotRequired, TypedDict

from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers


@dataclass(frozen=True, slots=True)
class ExperimentSettings:
    """The system on which a published experiment runs, how long links are cut, and how long clients work after that."""

    system: str
    server: str | None
    cut_s: float
    after_s: float


@dataclass(frozen=True, slots=True)
class AttemptRequest:
    """All that a worker needs for one attempt."""

    where: str  # the name or file of the scenario, or the name of the experiment
    version: str
    server: str | None
    seed: str
    store: str
    is_control: bool
    start_timeout_s: float
    call: str  # identifies the call of the command, so that it can be resumed
    began_s: float  # UNIX time
    peers: Peers = DEFAULT_PEERS


class PlayResult(TypedDict):
    """How a scenario's ``play`` ended."""

    outcome: str  # an AttemptOutcome
    sentence: str | None
    mistake: NotRequired[bool]  # whether the user's file raised an exception
    missing: NotRequired[str]  # a server that has to be installed first


class ExperimentFindings(TypedDict):
    """The measurements of an experiment, and the verdict on its history."""

    measured: dict[str, Any]  # the fields of Measurements
    verdict: str
    broken: str | None  # the first sentence of an invalid result
    busy_percent: float | None


class AttemptResult(PlayResult):
    """The result of an attempt. That of a bug's scenario is stored in this form in ``results.json``."""

    seconds: float
    run: str  # the run's folder; empty if there is none
    began_s: float  # UNIX time
    ended_s: float
    blame: NotRequired[list[Any]]
    forged: NotRequired[list[str]]  # such as "MsgTimeoutNow from n1 to n3"
    experiment: NotRequired[ExperimentFindings]
