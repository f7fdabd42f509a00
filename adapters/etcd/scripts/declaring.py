"""Makes a test of a function that takes a ``Session``."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.scripts.connection import CallError
from raftmon.adapters.etcd.scripts.session import PASSWORD, Session
from raftmon.adapters.etcd.services import Method, read_methods
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import NotSetUp, RuleBroken, not_applicable
from raftmon.driver.testing.server_features.features import OwnTest, make_judge

_FLAGS = (
    "--bcrypt-cost=4",  # with the default, each login takes 0.1 s of CPU time
    # etcd's defaults, on which the model relies
    "--strict-reconfig-check=true",
    "--auto-compaction-retention=0",
    "--client-cert-auth=false",  # only tokens name users; a trusted authority still makes TLS mutual
)


def _read_methods(cluster: TestCluster) -> Mapping[str, Method]:
    """Return the requests of the binary that a node runs, which a script may have started. Empty if it hides them."""
    for pid in cluster.inner.processes(cluster.nodes[0]):
        with contextlib.suppress(LookupError, OSError):
            return read_methods(Path(f"/proc/{pid}/exe"))
    return {}


def _run(steps: Callable[[Session], str], cluster: TestCluster) -> str:
    if not (methods := _read_methods(cluster)):
        not_applicable("raftmon cannot read the definitions of etcd's API from this binary")
    judge = make_judge(cluster, "")
    judge.occasion = "without any event"
    with judge.judging(), contextlib.closing(Session(cluster, judge, methods)) as session:
        try:
            session.begin()
            judge.read_versions = lambda: [session.model.version]  # the nodes may be unable to report it later
            return steps(session)
        except RuleBroken as error:
            raise Anomaly("no service", str(error)) from error
        except CallError as error:
            raise NotSetUp(f"a request that only prepares or observes failed: {error}") from error


def _find_obstacle(flags: Sequence[str], adapter: Any) -> str | None:
    for flag in flags:
        if flag.startswith("--experimental-") and not adapter.has_flag(flag):
            return f"this release lacks {flag.partition('=')[0]}"
    return None


def declare_test(
    title: str, steps: Callable[[Session], str], flags: Sequence[str] = (), tls: str = "", **cluster: Any
) -> OwnTest:
    """Return a test whose servers have these flags. ``cluster`` has keywords of the marker."""
    options = {"user": f"{ROOT}:{PASSWORD}", "backup": None, "server_flags": [*_FLAGS, *flags]}
    if tls:
        options["tls"] = tls
    return OwnTest(title, partial(_run, steps), {"nodes": 3, **cluster}, options, partial(_find_obstacle, flags))
