"""A cluster that only remembers what was done to it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon.driver.run.cluster.holds import NodeHolds
from raftmon.driver.run.cluster.leadership import WIRE, LeaderSeen
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.message_rules.reach import Reach
from raftmon.setup.disks.disk import DiskBehaviour
from raftmon.setup.disks.pages import CutShare
from raftmon.setup.topology import Host, Link, Topology
from raftmon.setup.util.events import OperationCalled


class FakeSystem:
    """A system whose members are a list, and whose log is one file a node."""

    def __init__(self, topology: Topology) -> None:
        self.names = {host.name: host.name for host in topology.nodes}
        self.refusals: list[Exception] = []
        self.log: list[str] = []
        self.version = "3.7"

    def members(self, through: Host, timeout_s: float) -> dict[str, str]:
        return dict(self.names)

    def add_member(self, through: Host, node: Host, timeout_s: float) -> None:
        if self.refusals:
            raise self.refusals.pop(0)
        self.names[node.name] = node.name

    def remove_member(self, through: Host, node: Host, timeout_s: float) -> None:
        if self.refusals:
            raise self.refusals.pop(0)
        del self.names[node.name]

    def add_learner(self, through: Host, node: Host, timeout_s: float) -> None:
        self.add_member(through, node, timeout_s)

    def learners(self, through: Host, timeout_s: float) -> list[str]:
        return []

    def promote(self, through: Host, node: Host, timeout_s: float) -> None:
        self.log.append(f"promote {node.name}")

    login_option = "user=name:password"

    def enable_authentication(self, through: Host, timeout_s: float) -> str:
        self.log.append("enable authentication")
        return "clients have to log in"

    def compact(self, node: Host, timeout_s: float) -> str:
        self.log.append("compact")
        return f"{node.name} compacted"

    def defragment(self, node: Host, timeout_s: float) -> str:
        self.log.append("defragment")
        return f"{node.name} defragmented"

    def snapshot(self, node: Host, timeout_s: float) -> str:
        self.log.append("snapshot")
        return f"{node.name} saved a snapshot"

    def move_leader(self, leader: Host, to: Host, timeout_s: float) -> str:
        self.log.append("move leader")
        return f"{leader.name} to {to.name}"

    def enable_downgrade(self, through: Host, version: str, timeout_s: float) -> str:
        self.log.append(f"downgrade to {version}")
        self.version = version
        return f"{through.name} asked"

    def cancel_downgrade(self, through: Host, timeout_s: float) -> str:
        self.log.append("downgrade cancelled")
        return f"{through.name} cancelled"

    def data_version(self, node: Host, timeout_s: float) -> str | None:
        return self.version

    def log_files(self, data: Path) -> list[Path]:
        return sorted(data.glob("*.wal"))


class FakeDisk:
    """A disk that remembers; n1's loses something at a power cut, the others nothing."""

    def __init__(self, name: str, log: list[str]) -> None:
        self.name, self.log, self.behaviour = name, log, DiskBehaviour()
        self.calls = 0
        self.backing = Path(__file__).parent  # any folder with files

    def cut(self, how: CutShare) -> dict[str, Any]:
        self.log.append(f"cut {self.name} keep {how.keep:g} torn {how.torn:g}")
        files = [{"name": "wal", "lost_bytes": 1234, "before": 9000, "after": 7766}] if self.name == "n1" else []
        return {"files": files, "entries": ["snap created"] if self.name == "n1" else []}

    def inject(self, fault: str, behaviour: DiskBehaviour) -> None:
        self.behaviour = behaviour
        self.log.append(f"{self.name} ill")

    def heal(self, fault: str) -> None:
        self.behaviour = DiskBehaviour()
        self.log.append(f"{self.name} healthy")

    def count_affected(self, fault: str) -> int:
        return self.calls

    def usage(self) -> dict[str, int]:
        return {"used_bytes": 1_000_000, "failed": self.calls, "delayed": 0, "refused": 0}


class FakeApplication:
    """A program on c1. While it is killed, its host is among the dead ones of the target."""

    name = "c1"
    host = "c1"

    def __init__(self, target: FakeTarget) -> None:
        self._target = target

    @property
    def alive(self) -> bool:
        return self.host not in self._target.dead

    def kill(self) -> None:
        self._target.kill(self.host)

    def start(self) -> None:
        self._target.start(self.host)


class FakeLog(list):
    """What was done to a target, as texts. The events that a fault records are in ``events``."""

    def __init__(self) -> None:
        super().__init__()
        self.events = []

    def record(self, event) -> None:
        self.events.append(event)


class FakeTarget:
    def __init__(self, nodes: int = 3, leader: str | None = "n1") -> None:
        self.topology = Topology.star(nodes)
        self.rules: dict[str, list[str]] = {}
        self.log = FakeLog()
        self.other_data: list[str] = []
        self.application_hosts = ("c1",)
        self.applications = [FakeApplication(self)]
        self.dead: set[str] = set()
        self.killed: set[str] = set()
        """Nodes that did not end by themselves."""
        self.deaf: set[str] = set()
        """Nodes that live and do not serve."""
        self.leads = leader
        self.joined: list[str] = []
        self.folder: RunFolder | None = None
        self.adapter: Any = None
        self.fires: list[dict[str, Any]] = []
        self.disks: dict[str, FakeDisk] = {}
        self.pids: dict[str, list[int]] = {}
        self.counts = (7, 5)
        self.still: set[str] = set()
        self.programs: dict[str, str] = {}
        self.monitor = None
        self.holds = NodeHolds()
        self.unstarted_members: dict[str, set[str]] = {}
        self.member_roles: dict[str, str] = {}

    def with_system(self, folder: Path, spares: int = 1) -> FakeSystem:
        """Let the cluster have members that can change, a spare host, and a log of 5000 bytes a node."""
        self.topology = self.topology.with_spares(spares)
        self.folder = RunFolder(folder)
        self.adapter = FakeSystem(self.topology)
        self.adapter.log = self.log
        for node in self.topology.nodes:
            (folder / node.name).mkdir()
            (folder / node.name / "0.wal").write_bytes(bytes(range(1, 251)) * 20 + bytes(3000))
        return self.adapter

    def leader(self) -> str | None:
        return self.leads

    def find_leader(self) -> LeaderSeen | None:
        return LeaderSeen(self.leads, 1, WIRE) if self.leads else None

    def arm(self, trigger: str) -> str:
        self.log.append(f"arm {trigger}")
        return "t1"

    def armed(self, name: str) -> dict[str, Any]:
        """The states given in ``fires``, one after the other; the last one stays."""
        assert name == "t1"
        return self.fires.pop(0) if len(self.fires) > 1 else self.fires[0]

    def alive(self) -> list[str]:
        return [name for name in (*self.topology.node_names(), *self.joined) if name not in self.dead]

    def add_rules(self, name: str, lines: Iterable[str]) -> None:
        self.rules[name] = list(lines)
        self.log.append(f"add {name}")

    def find_removal_ns(self, name: str) -> int | None:
        return None

    def record_call(self, fault: str, nodes, took_ns: int) -> None:
        self.log.record(OperationCalled(fault=fault, nodes=list(nodes), took_ns=took_ns))

    def remove_rules(self, name: str) -> None:
        self.rules.pop(name)
        self.log.append(f"remove {name}")

    def silence_hosts(self, nodes) -> None: ...

    def kill(self, node: str, *, host: bool | None = None) -> None:
        self.dead.add(node)
        self.killed.add(node)
        self.log.append(f"kill {node}")

    def start(self, node: str) -> None:
        self.dead.discard(node)
        self.killed.discard(node)
        self.log.append(f"start {node}")

    def stop(self, node: str, grace_s: float) -> None:
        self.log.append(f"stop {node}")
        self.dead.add(node)

    def start_fresh(self, node: str, members: Sequence[str]) -> None:
        self.dead.discard(node)
        self.joined.append(node)
        self.log.append(f"start {node} fresh among {','.join(members)}")

    def has_other_data(self, node: str) -> None:
        self.other_data.append(node)

    def log_folder(self, node: str) -> Path:
        assert self.folder is not None
        return self.folder.path / node

    def begin_clock(self, at_ns: int) -> None: ...

    def message_reach(self, links: Collection[Link]) -> Reach:
        return Reach()

    def rule_counts(self, name: str) -> tuple[int, int]:
        return self.counts if name in self.rules else (0, 0)

    def upgrade(self, node: str, spec: str) -> None:
        self.log.append(f"upgrade {node} {spec}")
        self.programs[node] = spec

    def program(self, node: str) -> str | None:
        return None if node in self.dead else self.programs.get(node, "old")

    def serves(self, node: str, timeout_s: float) -> bool:
        return node not in self.dead | self.deaf

    def flush_held(self) -> int:
        self.log.append("flush")
        return 3

    @property
    def node_processes(self) -> dict[str, Any]:
        held = self.killed & self.dead | self.still
        return {node: SimpleNamespace(is_held=node in held) for node in self.topology.node_names()}

    def stopped(self, name: str) -> bool:
        return name in self.still

    def pause(self, node: str) -> None:
        self.still.add(node)
        self.log.append(f"pause {node}")

    def resume(self, node: str) -> None:
        self.still.discard(node)
        self.log.append(f"resume {node}")

    def processes(self, node: str) -> list[int]:
        self.log.append(f"ask for the processes of {node}")
        return self.pids.get(node, [])

    def disk(self, node: str) -> FakeDisk:
        return self.disks.setdefault(node, FakeDisk(node, self.log))

    def capability(self, kind: type) -> Any:
        return self.adapter if isinstance(self.adapter, kind) else None


class Refusing(FakeTarget):
    """Its nodes do not start on a log that is not as it was."""

    good = b""

    def start(self, node: str) -> None:
        super().start(node)
        if (self.log_folder(node) / "0.wal").read_bytes() != self.good:
            self.dead.add(node)


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whether a node dies of a damaged file, or serves, is seen at once."""
    monkeypatch.setattr("raftmon.driver.run.faults.disks.REFUSAL_S", 0.0)
    monkeypatch.setattr("raftmon.driver.run.faults.disks.SERVES_S", 0.0)
