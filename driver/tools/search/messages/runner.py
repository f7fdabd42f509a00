"""Starts a search over orders of messages: ``search_messages(MessageSearchConfig(...))``."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.hooks import leave_backup_out
from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.tools.search.corpus import Corpus, lock_corpus
from raftmon.driver.tools.search.engine.budget import MAX_SHRINK_MINUTES, check_minutes
from raftmon.driver.tools.search.engine.report import check_scenario_file, exit_status, written_if_room
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.incidents import BROKEN_RULE
from raftmon.driver.tools.search.messages.generator import GeneratedSchedule
from raftmon.driver.tools.search.messages.lanes import DaskLanes, Lanes, LocalLanes
from raftmon.driver.tools.search.messages.records import ClusterRequest, ClusterResult, FoundSchedule, StopSignal
from raftmon.driver.tools.search.messages.systems import make_spec, searched_system
from raftmon.driver.tools.search.messages.worker import MessageWorker
from raftmon.driver.tools.trials.dask_client import DASK_RETRIES, connect_dask, count_hosts
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.worker import Say, say_nothing
from raftmon.monitor.raft.message import KINDS
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import count_processors
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.temporary_folder import temporary_folder

_MAX_DEFAULT_JOBS = 8
_MAX_JOBS = 64


@dataclass(frozen=True, slots=True)
class MessageSearchConfig:
    """The options of ``raftmon search --only orders``. Raises InputError if one is out of range.

    ``copies``, ``losses`` and ``late`` are the fractions of messages that are duplicated, lost and overtaken. The
    message kinds in ``never`` are not duplicated. With a ``seed``, or if ``blind``, no schedule is derived from the
    corpus. ``fresh`` empties the corpus. ``jobs`` is the number of local clusters, and ``output`` the scenario file of
    a finding.
    """

    system: str = "etcd"
    server: str | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    codecs: tuple[str, ...] = ()
    minutes: float = 10.0
    shrink_minutes: float = 1.0
    seed: int | None = None
    copies: float = 0.0
    losses: float = 0.0
    late: float = 0.0
    never: tuple[str, ...] = ()
    blind: bool = False
    fresh: bool = False
    jobs: int | None = None
    dask: str | None = None
    store: Path = Path("store")
    output: Path | None = None

    def __post_init__(self) -> None:
        check_minutes("--minutes", self.minutes)
        check_minutes("--shrink", self.shrink_minutes, MAX_SHRINK_MINUTES)
        if self.jobs is not None and not 1 <= self.jobs <= _MAX_JOBS:
            raise InputError(f"--jobs is {self.jobs}: give 1 to {_MAX_JOBS}")

        for option, share in (("--copies", self.copies), ("--losses", self.losses), ("--late", self.late)):
            if not 0 <= share <= 1:
                raise InputError(f"{option} is {share:g}: it is a share, 0 to 1")
        for kind in self.never:
            if kind not in KINDS:
                raise InputError(f"--never {kind}: there is no such kind of message (MsgApp, MsgHeartbeatResp, …)")


@dataclass(frozen=True, slots=True)
class MessageSearchResult:
    """The result of a search. ``total`` adds up all clusters. ``known_states`` counts the states in ``corpus``."""

    server: str
    seed: int
    corpus: Path
    known_states: int
    total: ClusterResult
    interrupted: bool

    @property
    def findings(self) -> list[FoundSchedule]:
        """Return the schedules that failed, including those that are not repeatable."""
        return self.total.found

    @property
    def exit_status(self) -> int:
        """Return the exit status of the command. Recorded messages prove a broken property without a repetition."""
        total = self.total
        broke_rule = any(incident["kind"] == BROKEN_RULE for incident in total.incidents)
        return exit_status(
            has_bug=broke_rule or total.repeatable,
            is_inconclusive=bool(total.found or total.incidents or total.stopped),
        )

    def to_json(self) -> dict[str, Any]:
        """Return what ``--json`` prints."""
        total = self.total
        return {
            "server": self.server,
            "seed": self.seed,
            "corpus": str(self.corpus),
            "schedules": total.schedules,
            "steps": total.steps,
            "reset_s": total.reset_s,
            "orders": total.orders,
            "new": total.new,
            "found": [finding.to_json() for finding in total.found],
            "incidents": total.incidents,
            "stopped": total.stopped,
            "seconds": total.seconds,
        }


def search_messages(config: MessageSearchConfig, say: Say = say_nothing) -> MessageSearchResult:
    """Search for message orders that break a system, and write each repeatable finding as a scenario file.

    ``say`` gets progress messages. Ctrl-C ends the search with the results so far. Raises InputError for wrong options,
    and RaftmonError if no cluster starts.
    """
    _check_system(config)
    seed = draw_seed() if config.seed is None else config.seed
    subject = Subject(config.system, config.server, leave_backup_out(config.options), tuple(config.codecs))
    output = Path(config.output or f"found-{subject.name}-{seed}.py")
    check_scenario_file(output)
    check_store(Path(config.store))
    make_spec(subject, seed)  # installs the server once, before parallel workers need it
    say(f"seed {seed}")
    if config.options.get("backup"):
        say("this search leaves the backup out, because it must know every entry of the log")

    corpus_folder = Path(config.store, f"explore-{Path(config.system).stem}-register")
    request = ClusterRequest(
        subject,
        seed,
        seconds=config.minutes * 60,
        shrink_s=config.shrink_minutes * 60,
        copies=config.copies,
        losses=config.losses,
        late=config.late,
        never=tuple(config.never),
        corpus=corpus_folder.absolute(),
        learns=config.seed is None and not config.blind,
        scenario_folder=output.parent,
    )
    with lock_corpus(corpus_folder, fresh=config.fresh), _open_lanes(config, request, say) as lanes:
        total = lanes.run()
        corpus: Corpus[GeneratedSchedule] = Corpus.open(corpus_folder, None)

    for finding in total.found:
        if finding.repeatable:
            _save_scenario(finding, output, say)

    return MessageSearchResult(
        server=config.server or config.system,
        seed=seed,
        corpus=corpus_folder,
        known_states=len(corpus.states),
        total=total,
        interrupted=lanes.interrupted,
    )


def _check_system(config: MessageSearchConfig) -> None:
    """Raise InputError if the system's messages cannot be delivered as the options ask."""
    system = searched_system(config.system, config.codecs)
    if system.in_order and (config.copies or config.losses or config.late):
        raise InputError(
            f"the connections of {config.system} count on every message: leave --copies, --losses and --late out"
        )


def _count_local_clusters(config: MessageSearchConfig) -> int:
    if config.jobs is not None:
        return config.jobs
    if config.seed is not None:
        return 1  # so that the same seed gives the same finding
    return min(_MAX_DEFAULT_JOBS, count_processors())


@contextlib.contextmanager
def _open_lanes(config: MessageSearchConfig, request: ClusterRequest, say: Say) -> Iterator[Lanes]:
    """Yield the lanes of a search, with a pool of workers on this machine or on Dask."""
    start_worker = partial(MessageWorker, f"search-{Path(config.system).stem}")
    store = Path(config.store)

    with connect_dask(config.dask) as dask:
        if dask is not None:
            with WorkerPool(start_worker, count_hosts(dask), store, dask=dask, retries=DASK_RETRIES) as pool:
                yield DaskLanes(pool, request, say, count_hosts=partial(count_hosts, dask))
            return

    with (
        temporary_folder("raftmon-search-") as folder,
        WorkerPool(start_worker, _count_local_clusters(config), store) as pool,
    ):
        stop = StopSignal(Path(folder, "stop"))
        yield LocalLanes(pool, replace(request, stop=stop), say)


def _save_scenario(finding: FoundSchedule, output: Path, say: Say) -> None:
    """Write a finding's scenario file. If another cluster's finding has taken ``output``, add the seed to the name."""
    file = output.with_stem(f"{output.stem}-{finding.seed}") if output.exists() else output
    with written_if_room(file, say):
        write_whole(file, finding.scenario)
        finding.file = file
