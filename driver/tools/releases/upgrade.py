"""The stages of an upgrade from one version to another, and the verdict on each."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol, runtime_checkable

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Authentication, Compact, Defragment, Downgrade, Learners, Lease
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.storage.fault_record import ReceiptRow
from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.trials.ledger import Ledger, digest_trials
from raftmon.driver.tools.trials.matrix import Cell
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.run_trial import RunTrial, read_details
from raftmon.driver.tools.trials.series import SeriesPaths, open_series
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.driver.workloads.registry import members_of
from raftmon.setup.binaries.release_numbers import line_of
from raftmon.setup.binaries.servers import resolve

_MAINTENANCE_FAULTS = ("join-as-learners", "compact", "defragment", "enable-authentication")
"""Faults that give a cluster its past: nothing is known of the upgrade without them."""
_MAX_DEATH_CHARACTERS = 300  # of the description of a node that died
_SPARE_S = 240.0  # what a run takes beside the clients' work, on a busy machine


@runtime_checkable
class LimitedDowngrade(Protocol):
    """An adapter with ``Downgrade`` whose older releases lack it."""

    def why_no_downgrade(self, version: str) -> str:
        """Return why a cluster of this version cannot go back to the previous release line, or an empty text."""


class UpgradeVerdict(enum.StrEnum):
    """The result of a stage, or of all. The values are those of the JSON output; ``words`` are for people."""

    SAFE = "safe"
    UNSAFE = "not safe"
    OPEN = "not known"

    @property
    def words(self) -> str:
        """The result in words, which promise no more than was tried."""
        return "no bug found" if self is UpgradeVerdict.SAFE else str(self)


@dataclass(frozen=True, slots=True)
class UpgradeStage:
    """One run: ``faults`` is its schedule, ``options`` are further ones of ``raftmon run``."""

    what: str
    faults: str
    duration_s: int
    options: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class StageResult:
    """The verdict on a stage, its reason, and the path of the run or scenario that shows it."""

    answer: UpgradeVerdict
    why: str
    run: str | None = None


@dataclass(frozen=True, slots=True)
class UpgradeConfig:
    """An upgrade from the server ``old`` to ``new``. ``options`` are further ones of ``raftmon run``."""

    system: str
    old: str
    new: str
    store: Path
    adapter_options: dict[str, str] = field(default_factory=dict)
    seed: int = 1
    jobs: int = 1
    dask: str | None = None
    resume: bool = False
    options: tuple[str, ...] = ()


class UpgradeCheck:
    """The stages that the system supports, and their runs. ``why_no_rollback`` is empty if a stage goes back."""

    def __init__(self, config: UpgradeConfig) -> None:
        release_lines = {line_of(resolve(spec).version) for spec in (config.old, config.new)}
        adapter = system(config.system, config.adapter_options)
        must_request_downgrade = len(release_lines) > 1 and isinstance(adapter, Downgrade)
        user_chose_workload = any(option.startswith("--workload") for option in config.options)

        self.config = config
        self.why_no_rollback = ""
        if must_request_downgrade and isinstance(adapter, LimitedDowngrade):
            self.why_no_rollback = adapter.why_no_downgrade(resolve(config.new).version)
        *forward, rollback = stages(config.old, config.new, asks_first=must_request_downgrade)
        self.stages = (
            *forward,
            *(() if self.why_no_rollback else (rollback,)),
            *stages_with_a_past(config.new, adapter, leases=can_lease(adapter) and not user_chose_workload),
        )
        self.cells = list(make_cells(config.system, config.old, self.stages, config.seed, config.options))

    def run(
        self, say: Callable[[str], None], report: Callable[[str, StageResult], None], on_failed_run: Callable[[], None]
    ) -> None:
        """Run the stages, and ``report`` the title and the result of each when it ends."""
        config = self.config
        time_limit_s = max(stage.duration_s for stage in self.stages) + _SPARE_S
        trials = [RunTrial(cell=cell, time_limit_s=time_limit_s, measure=judge_steps) for cell in self.cells]
        name = f"upgrade-check-{digest_trials(trials, (config.old, config.new))}"
        cells = [trial.cell for trial in trials]
        with (
            TrialPool(config.store, say, jobs=config.jobs, dask=config.dask) as pool,
            open_series(SeriesPaths(config.store, name), cells, Ledger, say, resume=config.resume) as ledger,
        ):
            for cell, row in ledger.complete(trials, pool):
                verdict, why = judge_stage(row)
                if verdict is not UpgradeVerdict.SAFE:
                    on_failed_run()
                report(cell.workload, StageResult(verdict, why, row.path))


def stages(old: str, new: str, *, asks_first: bool) -> tuple[UpgradeStage, ...]:
    """Return the runs for an upgrade. ``asks_first`` is whether a downgrade must be requested from the cluster.

    Each has a title, a schedule of faults (``fault@start..end``), and its duration in seconds.
    """
    back = "rolling-downgrade" if asks_first else "rolling-upgrade"
    return (
        UpgradeStage(
            "mixed versions", f"upgrade(node=follower,to={new})@2s..4s,kill-leader@9s..12s,halves@17s..22s", 27
        ),
        UpgradeStage("upgrade node by node", f"rolling-upgrade(to={new})@2s..32s,halves@5s..9s", 38),
        UpgradeStage(
            "there and back", f"rolling-upgrade(to={new})@1s..26s,{back}(to={old})@27s..87s,kill-one@35s..38s", 92
        ),
    )


def stages_with_a_past(new: str, adapter: object, *, leases: bool) -> Iterator[UpgradeStage]:
    """Yield upgrades of clusters on which operators have worked, with the operations that the system offers."""
    upgrade = f"rolling-upgrade(to={new})"
    operations = [
        (Learners, "members that joined as learners", "join-as-learners", 40),
        (Compact, "a compacted store", "compact", 2),
        (Defragment, "a defragmented store", "defragment-all", 4),
    ]

    # First stage: the supported operations one after another, and then the upgrade.
    titles = []
    faults = []
    at_s = 4
    for capability, title, fault, lasts_s in operations:
        if isinstance(adapter, capability):
            titles.append(title)
            faults.append(f"{fault}@{at_s}s..{at_s + lasts_s}s")
            at_s += lasts_s + 1
    if faults:
        yield UpgradeStage(", ".join(titles), f"{','.join(faults)},{upgrade}@{at_s}s..{at_s + 30}s", at_s + 36)

    # Second stage: an upgrade with authentication and leases, as far as the system has them.
    options: tuple[str, ...] = ("--workload", "lease") if leases else ()
    titles = ["leases"] if leases else []
    setup_fault = ""
    if isinstance(adapter, Authentication):
        options = ("--system-option", adapter.login_option, *options)
        titles = ["authentication", *titles]
        setup_fault = "enable-authentication@1s..3s,"
    if titles:
        yield UpgradeStage(", ".join(titles), f"{setup_fault}{upgrade}@5s..35s", 41, options)


def make_cells(
    system: str, old: str, wanted: tuple[UpgradeStage, ...], seed: int, options: tuple[str, ...]
) -> Iterator[Cell]:
    """Yield the run of each stage. The stage's title is in the cell's ``workload``."""
    for number, stage in enumerate(wanted):
        run_options = (
            *("--system", system),
            *("--server", old),
            *("--fault", stage.faults),
            *("--duration", str(stage.duration_s)),
            *("--seed", str(seed)),
            *("--name", "upgrade-check"),
            *stage.options,
            *options,
        )
        yield Cell(number, old, stage.what, stage.faults, "simple", nodes=0, seed=str(seed), options=run_options)


def judge_stage(row: RunRow) -> tuple[UpgradeVerdict, str]:
    """Return the verdict on an upgrade's stage from its run, and the reason.

    The run is judged as any other. Besides, every node that was given another version must serve with it.
    """
    if row.verdict == "invalid":
        return UpgradeVerdict.UNSAFE, row.sentence or ""
    steps = read_details(row, StageResult, judge_steps)
    if steps is not None and steps.answer is not UpgradeVerdict.SAFE:
        return steps.answer, steps.why
    return (UpgradeVerdict.SAFE if row.verdict == "valid" else UpgradeVerdict.OPEN), row.sentence or ""


def judge_steps(recording: Recording) -> StageResult:
    """Return whether each upgrade and each maintenance of a run was done, and had its effect on the servers."""
    for fault in recording.results.faults:
        is_maintenance = fault.name.startswith(_MAINTENANCE_FAULTS)
        if not is_maintenance and not fault.name.startswith(("upgrade", "rolling-")):
            continue

        # A receipt says whether the fault's effect was seen on the servers.
        receipt = fault.receipt or ReceiptRow()
        if receipt.verdict == "mismatch" and not is_maintenance:
            deaths = [death[:_MAX_DEATH_CHARACTERS] for death in recording.results.deaths]
            return StageResult(UpgradeVerdict.UNSAFE, "; ".join([f"{fault.name}: {receipt.sentence}", *deaths]))

        why = ""
        if not fault.did:
            why = fault.unavailable or fault.error or "not begun"
        elif receipt.verdict != "confirmed":
            why = receipt.sentence or "nothing shows that it was done"
        if why:
            return StageResult(UpgradeVerdict.OPEN, f"{fault.name}: {why}")
    return StageResult(UpgradeVerdict.SAFE, "")


def combine_verdicts(answers: Sequence[UpgradeVerdict]) -> UpgradeVerdict:
    """Return the worst verdict."""
    worst_first = (UpgradeVerdict.UNSAFE, UpgradeVerdict.OPEN, UpgradeVerdict.SAFE)
    return min(answers, key=worst_first.index)


def summarize_stages(verdicts: Mapping[str, UpgradeVerdict]) -> str:
    """Return the worst verdict in words, with the stages that have it."""
    worst = combine_verdicts(list(verdicts.values()))
    titles = "; ".join(title for title, verdict in verdicts.items() if verdict is worst)
    if worst is UpgradeVerdict.SAFE:
        return f"{worst.words} in: {titles}"
    return f"{worst.words}: {titles}"


def can_lease(adapter: Adapter) -> bool:
    """Whether the system's clients are known to have leases."""
    client_class = hooks(adapter).client_class()
    return client_class is not None and all(hasattr(client_class, name) for name in members_of(Lease))
