"""What ``tests.tools.faults_table`` runs: which faults come together, when, and what each needs to be met."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.run.faults.registry import catalogue

SYSTEMS = ("etcd", "nats", "ovsdb", "dqlite", "hashicorp-raft", "zookeeper", "pysyncobj", "rabbitmq")
EACH_S, GAP_S, FIRST_S = 1.5, 1.5, 1.0

NEWER = {
    "etcd": "etcd@3.5.30",
    "nats": "nats@2.10.27",
    "ovsdb": "ovsdb@3.5.0",
    "zookeeper": "zookeeper@3.9.3",
    "pysyncobj": "pysyncobj@0.3.17",
}
"""What a system's upgrade leads to. The others have one version: nothing to upgrade to."""
FROM = {"pysyncobj": ("--server", "pysyncobj@0.3.16")}
OTHER_RUN = {"rabbitmq": ("--workload", "queue")}
"""Further arguments of every run on a system."""
HARDER = {
    ("throttle", ""): "throttle(node=all,share=5%)",
    ("cut", ""): "cut(links=leader<->follower)",
    ("full-disk", "nats"): "full-disk(node=all)",
    ("full-disk", "zookeeper"): "full-disk(node=all)",
    ("full-disk", "dqlite"): "full-disk(node=all)",
    ("full-disk", "rabbitmq"): "full-disk(node=all)",
    ("full-disk", "hashicorp-raft"): "full-disk(node=all)",
    ("disk-error", "nats"): "disk-error(node=all,calls=write)",
    ("disk-error", "pysyncobj"): "disk-error(node=all,calls=write)",
    ("disk-error", "ovsdb"): "disk-error(node=all,calls=write+fsync)",
    ("disk-error", "dqlite"): "disk-error(node=leader,calls=write+fsync)",
}
"""Faults that need more than their defaults to be met in so short a time, on every system ("") or on one.

nats-server syncs its files every two minutes, PySyncObj never, and an idle node does not use a fifth of the processors.
"""
PROVOKED = {
    ("star", "zookeeper"): "restart-leader",
    ("star", "pysyncobj"): "restart-leader",
    ("full-disk", "zookeeper"): "restart-one",
    ("full-disk", "dqlite"): "restart-one",
    ("full-disk", "hashicorp-raft"): "snapshot",
}
"""What is done a little later, so that the fault is met.

Followers of zookeeper and pysyncobj speak to each other only to elect. The logs of zookeeper and dqlite have room that
was taken in advance: they ask for more when they start. That of hashicorp-raft has free pages; a snapshot has none.
"""
PROVOKED_S = 4.0
UPGRADES = ("upgrade", "rolling-upgrade")
DOWNGRADES = ("downgrade", "rolling-downgrade")
OLDER = {("downgrade", "etcd"): "3.6", ("rolling-downgrade", "etcd"): "etcd@3.6.17"}
"""What DOWNGRADED goes back to. Other systems have no such operation."""
DOWNGRADED = {"etcd": ("--server", "etcd@3.7.4")}
WITH_USER = {"etcd": ("--system-option", "user=root:secret")}
"""The arguments that ``enable-authentication`` needs."""
ALONE = (*UPGRADES, *DOWNGRADES, "majority-ring", "member-replace", "join-as-learners", "enable-authentication")
"""They stay, need a cluster of five, or must not meet what member-add leaves on nats: each has a run of its own."""
LONG_S = {
    "member-add": 7.0,
    "member-remove": 7.0,
    "member-replace": 7.0,
    "join-as-learners": 20.0,
    "rolling-upgrade": 12.0,
    "downgrade": 12.0,
    "rolling-downgrade": 25.0,
    "upgrade": 6.0,
}
"""etcd changes its members after all were connected for 5 s; an upgraded node has to come up again; data that are to be
rewritten are so within some 10 s."""
RESTARTING = (
    "kill-leader", "restart-leader", "leader", "leader-recovery", "kill-n",
    "wal-truncate", "wal-flip", "wal-unsynced", "bit-flip", "power-cut", "full-disk", "disk-error",
)  # fmt: skip
"""Nodes are started at the heal of these, and the next fault shall find them serving."""
START_S = {"rabbitmq": 12.0, "zookeeper": 8.0}
"""Servers on virtual machines take their time; the others have 4 s."""
LATE_S = {("full-disk", "nats"): 25.0}
"""nats-server lives on without JetStream: the heal waits for it in vain, starts it again, and it has to elect."""
ELECTION_S = {"dqlite": 8.0}
"""dqlite had a new leader 4.4 to 7.2 s after the heal of a killed one: the next fault would find none, or hit both."""


def schedule(names: Sequence[str], system: str = "etcd") -> tuple[str, float]:
    """The text of --fault with one after another, and how long the run must be."""
    parts, at_s = [], FIRST_S
    for name in names:
        harder = HARDER.get((name, system), HARDER.get((name, ""), name))
        text = f"{name}(to={NEWER[system]})" if name in UPGRADES else harder
        if name in DOWNGRADES:
            text = f"{name}(to={OLDER.get((name, system), system if name == 'rolling-downgrade' else '1.0')})"
        provoked = PROVOKED.get((name, system))
        lasts_s = PROVOKED_S if provoked else LONG_S.get(name, EACH_S)
        parts.append(f"{text}@{at_s:g}s..{at_s + lasts_s:g}s")
        if provoked:
            parts.append(f"{provoked}@{at_s + 0.5:g}s..{at_s + 1:g}s")
        start_s = LATE_S.get((name, system), START_S.get(system, 4.0)) if name in RESTARTING else 0.0
        at_s += lasts_s + max(start_s, ELECTION_S.get(system, GAP_S))
    return ",".join(parts), at_s


def rows() -> list[str]:
    """The faults of the table. The leader's stands for all selectors (kill-one, kill-all, ...)."""
    selectors = ("one", "follower", "minority", "majority", "all", "all-but-one")
    doubled = {f"{kind}-{which}" for kind in ("kill", "stop", "pause", "restart") for which in selectors}
    left_out = doubled | {"kill-client", "restart-client", "isolate-client"}  # these test applications
    return [name for name in catalogue() if name not in left_out and not name.startswith("defragment-")]


def groups_of(names: Sequence[str], together: int) -> list[list[str]]:
    """The faults of each run. Those on disks come together: they alone put the nodes' data on raftmon's filesystem."""
    others = [name for name in names if name not in ALONE]
    kinds = catalogue()
    groups = []
    for on_disks in (False, True):
        alike = [name for name in others if kinds[name].disks == on_disks]
        groups += [alike[at : at + together] for at in range(0, len(alike), together)]
    return groups + [[name] for name in names if name in ALONE]
