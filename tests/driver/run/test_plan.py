from __future__ import annotations

from pathlib import Path
from typing import Any

import orjson
import pytest

from raftmon.adapters.registry import system
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import RunPlan, make_plan
from raftmon.driver.testing.lifecycle.start import create_run
from raftmon.setup.errors import InputError


def plan(**changes: Any) -> RunPlan:
    config = RunConfig(**{"server": "/bin/true", "seed": "1", **changes})
    return make_plan(config, system(config.system, config.adapter_options()))


@pytest.mark.parametrize("faults", ["none", "random", "kill-leader,halves"])
def test_same_configuration_and_seed_same_bytes(faults: str):
    assert plan(faults=faults).to_bytes() == plan(faults=faults).to_bytes()


def test_seed_and_parameters_both_change_the_plan():
    digests = {orjson.loads(one.to_bytes())["calls_sha256"] for one in (plan(), plan(seed="2"), plan(keys=2))}
    assert len(digests) == 3


def test_a_random_schedule_comes_from_the_seed():
    assert plan(faults="random", duration_s=60.0).faults != plan(faults="random", duration_s=60.0, seed="2").faults


def test_a_plan_names_nodes_faults_and_addresses():
    made = orjson.loads(plan(nodes=5, faults="kill-leader@2s..4s").to_bytes())
    assert made["nodes"]["n5"] == ["10.77.5.2", "10.78.5.2"]
    assert made["faults"] == [{"name": "kill-leader", "start_s": 2.0, "stop_s": 4.0, "options": {}}]


def test_a_system_without_nodes_has_no_faults_and_no_monitor():
    made = plan(system="memory", server=None, faults="none")
    assert made.topology.nodes == ()
    assert made.config.monitored is False
    with pytest.raises(InputError, match="memory has no nodes of its own"):
        plan(system="memory", server=None, faults="kill-leader")


def test_rules_and_scripts_are_looked_at_before_anything_starts():
    with pytest.raises(InputError, match="n9"):
        plan(rules=("n1->n9 drop",))
    with pytest.raises(InputError, match=r"there is no file /no/such/rules\.py"):
        plan(scripts=("/no/such/rules.py",))


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            "# big ones\nbig: n1->n2 payload > 1000 delay 50ms\n",
            r"--rules takes Python \(.*docs/rules.md\).* to --rule",
        ),
        ("n1->n2 dorp\nudp reject\n", "--rule 'udp reject'"),
        ("from raftmon.rules import drop\n\ndef packet(view:\n", r"is not valid Python; line 3: def packet\(view:"),
        ("\0", "save it as UTF-8"),
    ],
)
def test_a_rules_file_that_is_no_python_is_refused_before_anything_starts(tmp_path: Path, text: str, said: str):
    (tmp_path / "big.rules").write_text(text)
    with pytest.raises(InputError, match=said):
        plan(scripts=(str(tmp_path / "big.rules"),))
    options = {"system": "memory", "nodes": 1, "rules": [str(tmp_path / "big.rules")], "store": tmp_path / "store"}
    with pytest.raises(InputError, match=said), create_run(options, "mine"):
        pass
    assert not (tmp_path / "store").exists()


def test_triggers_are_looked_at_before_anything_starts():
    made = plan(faults="kill-leader@when(MsgSnap -> n3)..3s")
    assert [fault.when for fault in made.faults] == ["MsgSnap -> n3"]
    assert plan(faults="kill-leader@when(MsgSnap -> n3)..3s").to_bytes() == made.to_bytes()
    assert plan(faults="member-add,kill-leader@when(MsgSnap -> n4)..3s").topology.spares, "n4 is the host that joins"
    with pytest.raises(InputError, match="unknown host 'n4'"):
        plan(faults="kill-leader@when(MsgSnap -> n4)..3s")
    with pytest.raises(InputError, match="without --no-record"):
        plan(faults="kill-leader@when(term > 5)..3s", record=False)
    spliced = plan(system="pysyncobj", server=None, faults="kill-leader@when(term > 5)..3s")
    assert [fault.when for fault in spliced.faults] == ["term > 5"]


def test_any_node_of_a_topology_can_lead(tmp_path):
    sites = tmp_path / "sites.toml"
    sites.write_text('[[site]]\nname = "paris"\nnodes = 5\nclients = 1\n')
    assert plan(topology=str(sites), leader="n5").cluster_spec.leader == "n5"
    with pytest.raises(InputError, match="available: n1, n2, n3, n4, n5"):
        plan(topology=str(sites), leader="n6")


def test_a_topology_file_has_at_most_as_many_nodes_as_the_option(tmp_path):
    file = tmp_path / "sites.toml"
    sites = '[[site]]\nname = "a"\nnodes = 32\nclients = 1\n[[site]]\nname = "b"\nnodes = {}\nclients = 0\n'
    file.write_text(sites.format(32))
    assert len(make_plan(RunConfig(topology=str(file), faults="none")).topology.nodes) == 64

    file.write_text(sites.format(33))
    with pytest.raises(InputError, match="has 65 nodes: a run has at most 64"):
        make_plan(RunConfig(topology=str(file), faults="none"))


@pytest.mark.parametrize("rule", ["MsgApp drop 10%", "when leader changes: drop"])
def test_a_rule_on_messages_is_refused_for_the_missing_recording(rule: str):
    with pytest.raises(InputError, match="--no-record turns off the reading of messages"):
        plan(rules=(rule,), record=False)


@pytest.mark.parametrize("option", [{"link_latency_ms": 5}, {"leader": "n1"}, {"pin": "n1"}])
def test_options_on_nodes_are_refused_for_the_missing_nodes(option: dict[str, Any]):
    with pytest.raises(InputError, match="memory has no nodes"):
        plan(system="memory", server=None, **option)


def test_a_program_is_not_judged_as_another_workload():
    config = plan(programs=("true",), workload="bank", workload_options=("accounts=3",)).config
    assert (config.workload, config.workload_options) == ("register", ())
