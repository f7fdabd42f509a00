"""Records one experiment, inside a sandbox: its captures, and ``NAME.json`` with the truth about them."""

from __future__ import annotations

import json
import shutil
import time
from pathlib import Path
from typing import TypedDict

from raftmon.adapters.registry import with_server
from raftmon.driver.run.cluster.cluster import Cluster, ClusterOptions
from raftmon.driver.run.cluster.plan import ClusterPlan
from raftmon.driver.storage.run_folder import RunFolder
from tests.bench.diagnosis import troubles
from tests.bench.diagnosis.cases import Experiment
from tests.bench.diagnosis.lab import Lab, require

_SCRATCH = Path("/run/diagnosis")
"""In the sandbox's own tmpfs, so that the machine's disk adds no trouble."""
_CHANGE_THE_LEADER = (troubles.fail_over, troubles.restart_in_turn, troubles.fail_transfer)


class Truth(TypedDict):
    """What was done to a cluster. ``link`` is (source, target). ``addresses`` and ``captures`` are by node."""

    kind: str
    strength: str
    arguments: list[object]
    tls: bool
    leader: str
    member: str
    link: list[str] | None
    onset_s: float
    effect: str
    addresses: dict[str, str]
    captures: dict[str, str]


def _create_cluster(experiment: Experiment) -> Cluster:
    kind = experiment.kind
    settings = {
        "tls": "peers" if experiment.tls else "off",
        "log_level": "info",
        "server_flags": ["--strict-reconfig-check=false", *kind.server_flags],
    }
    options = ClusterOptions(
        system="etcd",
        system_options=with_server("etcd", None, settings),
        leader=experiment.leader,
        disks=kind.steps is troubles.slow_disk,
        record=kind.steps is troubles.fail_transfer,  # message rules need the decoder
    )
    plan = ClusterPlan.star(options, experiment.nodes, spares=int(kind.role == "new"), transparent=True)
    return Cluster.create(plan, RunFolder.create(_SCRATCH, "run"))


def _execute(experiment: Experiment, lab: Lab, files: dict[str, Path]) -> str:
    """Inject the trouble while writers and tcpdump run, and return its effect. Raises NoEffect."""
    kind = experiment.kind
    steps = kind.steps(lab, *experiment.arguments)
    next(steps)

    endpoints = lab.cluster.topology.node_names()
    if kind.strengths:
        endpoints = (lab.member if kind.load.through_member else lab.leader,)

    with lab.write_meanwhile(kind.load, endpoints):
        if experiment.onset_s < 0:
            next(steps)
            time.sleep(-experiment.onset_s)

        with lab.capture(files):
            end_s = time.monotonic() + max(experiment.onset_s, 0) + experiment.duration_s
            if experiment.onset_s >= 0:
                time.sleep(experiment.onset_s)
                next(steps)
            time.sleep(max(end_s - time.monotonic(), 2))
        effect = next(steps)

    if kind.steps not in _CHANGE_THE_LEADER:
        require(lab.read_metric(lab.leader, "etcd_server_is_leader") == 1, f"{lab.leader} is no longer the leader")
    assert effect is not None
    return effect


def record(experiment: Experiment, folder: Path) -> Truth:
    """Record an experiment into the folder. The truth is written last. Raises NoEffect."""
    files = {node: _SCRATCH / f"{experiment.name}.on-{node}.pcap" for node in experiment.captured_on}
    with _create_cluster(experiment) as cluster:
        effect = _execute(experiment, Lab(cluster, experiment.leader, experiment.member), files)

    link = experiment.kind.link
    truth = Truth(
        kind=experiment.kind.name,
        strength=experiment.strength,
        arguments=list(experiment.arguments),
        tls=experiment.tls,
        leader=experiment.leader,
        member=experiment.member,
        link=None if link is None else link.format(leader=experiment.leader, member=experiment.member).split("->"),
        onset_s=experiment.onset_s,
        effect=effect,
        addresses={host.name: host.address for host in (*cluster.topology.nodes, *cluster.topology.spares)},
        captures={node: file.name for node, file in files.items()},
    )
    for file in files.values():
        shutil.copy(file, folder)
    (folder / f"{experiment.name}.json").write_text(json.dumps(truth, indent=1))
    return truth
