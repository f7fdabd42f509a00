"""One seed: its run, the checks, and the record of the result."""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from tests.tools.soak_verdicts.checks.account import check_account
from tests.tools.soak_verdicts.checks.agreement import check_agreement
from tests.tools.soak_verdicts.checks.causes import check_causes
from tests.tools.soak_verdicts.checks.headline import check_headline
from tests.tools.soak_verdicts.checks.incidents import check_incidents, measure_unexplained_s
from tests.tools.soak_verdicts.checks.periods import check_periods
from tests.tools.soak_verdicts.checks.silence import check_silence
from tests.tools.soak_verdicts.checks.verdict import check_ending, check_verdict, has_only_unmet_faults
from tests.tools.soak_verdicts.evidence import gather_evidence
from tests.tools.soak_verdicts.execution import execute, find_folder, read_observations
from tests.tools.soak_verdicts.outputs import Outputs
from tests.tools.soak_verdicts.plans import Plan
from tests.tools.soak_verdicts.processes import Stretch

CHECKS = {
    "verdict": check_verdict,
    "causes": check_causes,
    "headline": check_headline,
    "periods": check_periods,
    "agreement": check_agreement,
    "silence": check_silence,
    "account": check_account,
    "incidents": check_incidents,
}


class Failure(NamedTuple):
    """A ``Mistake``, and the check that found it."""

    check: str
    kind: str
    detail: str


class Trial(NamedTuple):
    """The result of a seed. ``verdict`` is "none" if the run ended without one."""

    seed: int
    verdict: str
    failures: list[Failure]
    seconds: float
    unexplained_s: float = 0.0  # of the incidents
    incidents_s: float = 0.0
    remark: str = ""  # the proofs of its operations, or the reasons for its verdict


def list_failures(plan: Plan, folder: Path | None, outputs: Outputs, stretches: Sequence[Stretch]) -> list[Failure]:
    """Return the wrong statements among the outputs of a run."""
    if folder is None or outputs.results.get("ended_ns") is None:
        return [Failure("verdict", *mistake) for mistake in check_ending(plan, outputs)]
    evidence = gather_evidence(plan, folder, stretches)
    return [Failure(name, *mistake) for name, check in CHECKS.items() for mistake in check(evidence, outputs)]


def try_plan(
    raftmon: Sequence[str] | None, plan: Plan, store: Path, *, keep: bool = False, reuse: bool = False
) -> Trial:
    """Run a plan in ``store`` and check it. With ``reuse``, check the outputs that are there.

    The folder is removed unless a check failed, or with ``keep``.
    """
    began_s = time.monotonic()
    if not reuse:
        execute(raftmon, plan, store)
    plan, outputs, stretches = read_observations(store)
    failures = list_failures(plan, find_folder(store), outputs, stretches)
    if not failures and not keep:
        shutil.rmtree(store)
    times_s = measure_unexplained_s(outputs.results.get("incidents") or [])
    # The share of unknown runs measures raftmon and the machine, and not how well the faults were drawn.
    verdict = "untested" if has_only_unmet_faults(outputs.results) else outputs.results.get("valid", "none")
    return Trial(plan.seed, verdict, failures, round(time.monotonic() - began_s, 1), *times_s)
