"""Upgrades go from node to node, stay, and are confirmed by what runs."""

from pathlib import Path
from random import Random

import pytest

from raftmon.adapters.base import Definite
from raftmon.driver.run.faults import versions as downgrades
from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.registry import make_fault
from raftmon.setup.binaries.servers import ServerBinary
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import servers_of
from raftmon.setup.topology import Host
from tests.driver.run.faults.fake_target import FakeTarget

NODES = ("n1", "n2", "n3")


def test_one_node_is_upgraded_for_good() -> None:
    target = FakeTarget()
    fault = make_fault("upgrade", {"node": "n2", "to": "etcd@3.5.30"}, NODES)
    assert fault.start(target, Random(1)).nodes == ("n2",)
    assert fault.receipt(target) == ("confirmed", "n2 serves with etcd@3.5.30")
    fault.stop(target)
    assert target.log == ["upgrade n2 etcd@3.5.30"]


def test_a_rolling_upgrade_leaves_the_leader_for_last() -> None:
    target = FakeTarget(leader="n1")
    fault = make_fault("rolling-upgrade", {"to": "etcd@3.5.30"}, NODES)
    fault.start(target, Random(1))
    assert fault.receipt(target).verdict == "confirmed"
    fault.stop(target)
    assert target.log == [f"upgrade {node} etcd@3.5.30" for node in ("n2", "n3", "n1")]


def test_a_node_that_does_not_run_afterwards_is_a_mismatch() -> None:
    target = FakeTarget()
    fault = make_fault("upgrade", {"node": "n2", "to": "etcd@3.5.30"}, NODES)
    fault.start(target, Random(1))
    target.dead.add("n2")
    assert fault.receipt(target).verdict == "mismatch"


def test_a_failure_on_the_way_is_told_at_the_end() -> None:
    class Failing(FakeTarget):
        def upgrade(self, node: str, spec: str) -> None:
            raise InputError(f"{node} cannot run {spec}")

    target = Failing()
    fault = make_fault("rolling-upgrade", {"to": "etcd@3.5.30"}, NODES)
    fault.start(target, Random(1))
    assert fault.receipt(target).verdict == "mismatch"
    with pytest.raises(InputError, match="cannot run"):
        fault.stop(target)


def test_the_server_must_be_named() -> None:
    with pytest.raises(InputError, match="say to which server"):
        make_fault("upgrade", {}, NODES)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (None, (None, {})),
        ("etcd@3.4.23", ("etcd@3.4.23", {})),
        ("/opt/a=b/etcd", ("/opt/a=b/etcd", {})),
        ("/opt/a==b/etcd", ("/opt/a==b/etcd", {})),
        ("etcd==3.5.16", ("etcd==3.5.16", {})),
        ("n1=etcd==3.5.16", (None, {"n1": "etcd==3.5.16"})),
        ("n1=etcd@3.4.23,n2=etcd@3.5.16", (None, {"n1": "etcd@3.4.23", "n2": "etcd@3.5.16"})),
        ("n1=etcd@3.5.16,etcd@3.4.23", ("etcd@3.4.23", {"n1": "etcd@3.5.16"})),
    ],
)
def test_mixed_servers_are_read(text: str | None, expected: tuple[str | None, dict[str, str]]) -> None:
    assert servers_of(text) == expected


@pytest.mark.parametrize("text", ["n1=", "n1=a,b,c", "=a"])
def test_what_cannot_be_meant_is_refused(text: str) -> None:
    with pytest.raises(InputError, match="write n1="):
        servers_of(text)


class _Etcd:
    """Members whose data are ready for 3.6 once they were asked for it, n3's a little later."""

    def __init__(self, refuses: str = "") -> None:
        self.log: list[str] = []
        self.refuses, self.asked, self.looked = refuses, "3.7", 0

    def enable_downgrade(self, through: Host, version: str, timeout_s: float) -> str:
        if self.refuses:
            raise Definite(self.refuses)
        self.log.append(f"enable {version} through {through.name}")
        self.asked = version
        return "asked"

    def cancel_downgrade(self, through: Host, timeout_s: float) -> str:
        self.log.append("cancel")
        return "cancelled"

    def data_version(self, node: Host, timeout_s: float) -> str | None:
        self.looked += node.name == "n3"
        return "3.7" if node.name == "n3" and self.looked < 3 else self.asked


class _Downgradable(FakeTarget):
    def __init__(self, system: _Etcd) -> None:
        super().__init__()
        self.system = system

    def capability(self, kind: type) -> object:
        return self.system if isinstance(self.system, kind) else None


def test_a_downgrade_is_asked_for_and_cancelled_when_the_fault_ends() -> None:
    target = _Downgradable(_Etcd())
    fault = make_fault("downgrade", {"to": "3.6"}, NODES)
    fault.start(target, Random(1))
    assert fault.receipt(target) == ("inconclusive", "the nodes' data are of version: n1 3.6, n2 3.6, n3 3.7")
    fault.receipt(target)
    assert fault.receipt(target).verdict == "confirmed"
    fault.stop(target)
    assert target.system.log == ["enable 3.6 through n1", "cancel"]
    with pytest.raises(InputError, match="such as downgrade"):
        make_fault("downgrade", {"to": "etcd@3.6.17"}, NODES)


def test_older_servers_come_once_the_data_of_every_node_are_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    older = ServerBinary("etcd", "3.6.17", Path("etcd"), {})
    monkeypatch.setattr(downgrades, "resolve", lambda spec: older)
    target = _Downgradable(_Etcd())
    fault = make_fault("rolling-downgrade", {"to": "etcd@3.6.17"}, NODES)
    fault.start(target, Random(1))
    assert fault.receipt(target).verdict == "confirmed"
    fault.stop(target)
    assert target.system.looked >= 3
    assert target.log == [f"upgrade {node} etcd@3.6.17" for node in ("n2", "n3", "n1")]
    refused = make_fault("rolling-downgrade", {"to": "etcd@3.6.17"}, NODES)
    with pytest.raises(Unavailable, match=r"refused: etcdserver: invalid downgrade target"):
        refused.start(_Downgradable(_Etcd("etcdserver: invalid downgrade target version")), Random(1))
    assert "no operation downgrade" in (refused.available(FakeTarget()) or "")
