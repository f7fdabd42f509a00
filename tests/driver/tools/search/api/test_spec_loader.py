"""Which systems have an API for programs, and what is said where there is none."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.adapters.registry import system, system_names
from raftmon.driver.cli import main
from raftmon.driver.tools.search.api.spec_loader import RegistersApi, declared_api, plays_programs


def test_every_built_in_system_with_registers_or_a_declaration_is_searched() -> None:
    searched = {name: declared_api(name) for name in system_names() if plays_programs(name)}
    assert {"memory", "nothing"}.isdisjoint(searched)
    own = {name for name, api in searched.items() if not isinstance(api, RegistersApi)}
    assert own >= {"etcd", "nats", "redis", "kafka", "zookeeper", "galera", "rabbitmq"}
    assert {"zookeeper", "dqlite", "ovsdb", "hashicorp-raft", "pysyncobj"} <= searched.keys()
    for name, api in searched.items():
        assert any(kind.weight and not kind.reads for kind in api.requests.values()), name


def test_faults_that_a_system_does_not_promise_to_survive_are_not_drawn() -> None:
    dqlite, galera = RegistersApi(system("dqlite")), RegistersApi(system("galera"))
    assert "restart-all" in dqlite.faults
    assert "restart-all" not in galera.faults


def test_a_system_without_any_api_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["search", "--system", "memory", "--only", "api"]) == 64
    assert "programs cannot be played on memory: it declares no API" in capsys.readouterr().err
    assert main(["search", "--only", "api", "--copies", "0.1"]) == 64
    assert "--copies is about message orders" in capsys.readouterr().err
    Path("mine.py").write_text("API = 1\n")
    assert main(["search", "--system", "mine.py", "--only", "api"]) == 64
    assert "make it of a class with the base Api" in capsys.readouterr().err


@pytest.mark.parametrize(("stored", "is_right"), [(17, True), ("17", True), ("18", False), ("017", False), ("", False)])
def test_a_store_may_have_a_written_number_as_text(monkeypatch, stored, is_right) -> None:
    adapter = system("etcd")
    monkeypatch.setattr(adapter, "contents", lambda *_: {"p1a": [5, stored]})
    api = RegistersApi(adapter)
    api.adapter = adapter

    value, _ = api.contents(None, ["p1"])["p1"]["a"]

    assert (value == 17) is is_right
