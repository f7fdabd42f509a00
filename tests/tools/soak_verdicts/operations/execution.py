"""Runs a plan of operations as a test with raftmon's fixtures, and reads its verdict."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import Any

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.process.python_child import end_with_parent
from raftmon.testing import TestClients, TestCluster
from tests.tools.soak_verdicts.checks.verdict import is_fixed
from tests.tools.soak_verdicts.commands import ENVIRONMENT
from tests.tools.soak_verdicts.operations.admin import Admin
from tests.tools.soak_verdicts.operations.plans import OperationPlan
from tests.tools.soak_verdicts.trial import Failure, Trial

CHECKS = ("verdict", "proof")
PROOFS = "proofs.txt"
_ROOT = Path(__file__).parents[4]
_TEST = """\
import pytest

from tests.tools.soak_verdicts.operations.execution import operate
from tests.tools.soak_verdicts.operations.plans import draw_operation_plan

PLAN = draw_operation_plan({seed})


# thorough: stale reads pass if the system documents them.
@pytest.mark.cluster(system=PLAN.system, server=PLAN.server, seed=PLAN.seed, thorough=True, **PLAN.options)
def test_operations(cluster, clients):
    operate(PLAN, cluster, clients)
"""


def operate(plan: OperationPlan, cluster: TestCluster, clients: TestClients) -> None:
    """Carry out the operations while clients work, and note the proof of each in the run's folder."""
    admin = Admin(cluster, clients, Random(f"{plan.seed}/admin"), plan.upgrade_to)
    with contextlib.ExitStack() as stack:
        if plan.has_workload:
            stack.enter_context(clients.working(**{"clients": 3, "rate": 10, **plan.working}))
        proofs = stack.enter_context(Path(cluster.folder, PROOFS).open("w"))
        for operation in plan.operations:
            print(f"{operation.__name__}: {operation(admin)}", file=proofs, flush=True)


def try_operations(plan: OperationPlan, store: Path, *, keep: bool = False) -> Trial:
    """Run a plan in the folder ``store``, which is removed after a valid run unless ``keep`` is true."""
    began_s = time.monotonic()
    shutil.rmtree(store, ignore_errors=True)
    store.mkdir(parents=True)
    _run_test(plan, store.absolute())

    results = json.loads(_read_if_there(store / "latest" / "results.json") or "{}")
    proofs = _read_if_there(store / "latest" / PROOFS).splitlines()
    verdict, failures, remark = judge(plan, results, proofs)
    if verdict == "valid" and not keep:
        shutil.rmtree(store)
    return Trial(plan.seed, verdict, failures, round(time.monotonic() - began_s, 1), remark=remark)


def _run_test(plan: OperationPlan, store: Path) -> None:
    if plan.upgrade_to:
        resolve(plan.upgrade_to)  # nothing can be installed inside a sandbox
    (store / "test_seed.py").write_text(_TEST.format(seed=plan.seed))
    (store / "pytest.ini").write_text(f"[pytest]\npythonpath = {shlex.quote(str(_ROOT))}\n")
    options = ["--raftmon-store=.", "--raftmon-keep=all", "--raftmon-start-timeout=90s", "--raftmon-test-timeout=6m"]
    with (store / "run.txt").open("w") as output:
        subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", *options, "test_seed.py"],
            cwd=store,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=os.environ | ENVIRONMENT,
            preexec_fn=end_with_parent,
            start_new_session=True,  # Linux shares the CPU by session, so one run's start does not starve the others
            check=False,
        )
    for data in store.glob("latest/nodes/*/data"):
        shutil.rmtree(data, ignore_errors=True)


def _read_if_there(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def judge(plan: OperationPlan, results: Mapping[str, Any], proofs: list[str]) -> tuple[str, list[Failure], str]:
    """Return the verdict of a run, what is wrong with it, and the proofs or the reasons for the verdict.

    Only a checker makes the run *invalid*. An operation that fails, and so fails the test, makes it *unknown*.
    """
    checkers = {name: row for name, row in results.get("checkers", {}).items() if name != "test"}
    accusations = {name: row["text"] for name, row in checkers.items() if row["valid"] == "invalid"}
    failures = []
    if unproved := plan.operations[len(proofs) :]:
        reason = results.get("error") or results.get("test", {}).get("finding") or "see run.txt"
        failures.append(Failure("proof", f"{unproved[0].__name__} did not take place on {plan.system}", reason))

    if accusations:
        bugs = [bug for row in results.get("explanations", ()) for bug in row.get("known_bugs", ())]
        names = sorted({bug["name"] for bug in bugs if not is_fixed(plan.server, bug["fixed_in"])})
        text = "; ".join(f"{name}: {sentence}" for name, sentence in accusations.items())
        if names:
            return "invalid", failures, f"known as {', '.join(names)}: {text}"
        kind = f"invalid without a known bug on {plan.system}: {', '.join(accusations)}"
        return "invalid", [*failures, Failure("verdict", kind, text)], text
    if failures:
        return "unknown", failures, failures[0].detail
    if results.get("valid") == "valid":
        return "valid", [], "; ".join(proofs)
    undecided = [row["text"] for row in results.get("checkers", {}).values() if row["valid"] != "valid"]
    return "unknown", [], "; ".join([*undecided, *results.get("reasons", ())]) or "see run.txt"
