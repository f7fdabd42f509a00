"""Input of ``raftmon run`` that would have no effect gets a warning, or is refused."""

import json

import pytest

from raftmon.driver.cli import run, run_options
from raftmon.driver.cli.ignored_options import describe_ignored_options
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.tools.trials import matrix_check
from raftmon.driver.tools.trials.matrix import Matrix
from raftmon.setup.errors import InputError
from tests.support.command_line import raftmon


@pytest.mark.parametrize(
    ("line", "config", "ignored"),
    [
        ("--arrival poisson", {}, ["--arrival"]),
        ("--arrival poisson --rate 5", {"rate": 5}, []),
        ("--mtbf=3", {}, ["--mtbf"]),
        ("--mtbf 3 --fault random", {"faults": "random"}, []),
        ("--mtbf 3 --fault intermittent-full", {"faults": "intermittent-full", "mtbf_s": 3}, []),
        ("--fault intermittent-full", {"faults": "intermittent-full"}, ["intermittent-full"]),
        ("--strict --trust", {}, ["--trust", "--strict"]),
        ("--fault halves --fault kill-one", {}, []),
        ("--nodes 3 --nodes 5", {"nodes": 5}, ["--nodes"]),
        ("--rule drop --rule accept -v -v", {}, []),
        ("--client a --client b --rate 5", {"rate": 5}, ["--rate"]),
        ("--client a --client-hosts 3", {"programs": ("a",), "client_hosts": 3}, ["--client-hosts"]),
        ("-d --fault halves", {}, ["--fault"]),
        ("--client a --workload bank", {"programs": ("a",), "workload": "bank"}, ["--workload"]),
        ("-d --workload bank", {"workload": "bank"}, ["--workload"]),
        ("--topology wan --client-hosts 2 --nodes 3", {"topology": "wan", "client_hosts": 2}, ["--client-hosts"]),
        ("--topology wan --client-hosts 3", {"topology": "wan", "client_hosts": 3}, []),
        ("--client a --instances 3 --client-hosts 1", {"programs": ("a",), "instances": 3}, []),
        ("--topology wan:tokyo", {"topology": "wan:tokyo", "nodes": 1, "link_latency_ms": 5}, ["--topology"]),
        ("--no-monitor --no-record", {"monitored": False, "record": False, "faults": "none"}, ["--no-record"]),
        ("--keys 3 --workload-option keys=4", {"keys": 3, "workload_options": ("keys=4",)}, ["--keys"]),
        ("--no-record", {"record": False, "rules": ("leader->* drop",)}, ["a"]),
        ("--no-record", {"record": False, "rules": ("n1->* drop",)}, []),
        ("--json -v", {}, ["--verbose"]),
        ("--replay latest --nodes 5 -v", {}, ["--nodes"]),
    ],
)
def test_only_options_without_effect_are_named(line, config, ignored):
    arguments = run.parser().parse_args(line.split())
    warnings = describe_ignored_options(arguments, make_plan(RunConfig(**config)))
    assert [warning.split()[0] for warning in warnings] == ignored


def test_a_topology_file_overrules_the_numbers_of_hosts(tmp_path):
    path = tmp_path / "sites.toml"
    path.write_text("[[site]]\nnodes = 3\nclients = 1\n")
    arguments = run.parser().parse_args(["--topology", str(path), "--nodes", "5", "--client-hosts", "2"])
    plan = make_plan(RunConfig(topology=str(path), nodes=5, client_hosts=2))
    assert describe_ignored_options(arguments, plan) == [
        f"--nodes has no effect with --topology {path}, which has 3",
        f"--client-hosts has no effect with --topology {path}, which has 1",
    ]


@pytest.mark.parametrize(
    ("config", "limits"),
    [
        ({"link_latency_ms": 200}, []),
        ({"link_latency_ms": 500}, ["--op-timeout", "election timeout"]),
        ({"link_latency_ms": 500, "op_timeout_s": 6}, ["election timeout"]),
        ({"link_latency_ms": 500, "op_timeout_s": 6, "options": {"election_ms": 5000}}, []),
    ],
)
def test_limits_that_the_latency_exceeds_are_named(config, limits):
    warnings = describe_ignored_options(run.parser().parse_args([]), make_plan(RunConfig(**config)))
    assert all(limit in warning for limit, warning in zip(limits, warnings, strict=True))


@pytest.mark.parametrize(
    ("line", "lists", "ignored"),
    [
        ("--mtbf 1", {}, ["--mtbf"]),
        ("--mtbf 1", {"faults": ("none", "intermittent-full")}, []),
        ("", {"faults": ("none", "intermittent-full")}, ["intermittent-full"]),
        ("--seed 3 --fault halves", {}, []),
        ("--seed 3 --system etcd", {"repeat": 2, "systems": ("etcd", "etcd-pre-vote")}, ["--seed", "--system"]),
    ],
)
def test_the_shared_options_of_several_runs_are_checked_too(line, lists, ignored, monkeypatch):
    monkeypatch.setattr(matrix_check, "provide", lambda _plan: None)
    monkeypatch.setattr(run_options, "with_server", lambda _system, _server, options: options)
    warnings = matrix_check.check_matrix(Matrix(options=tuple(line.split()), **lists))
    assert [warning.split()[0] for warning in warnings] == ignored


@pytest.mark.servers
def test_the_warning_comes_at_the_start_and_with_the_results(tmp_path):
    options = ("--system", "memory", "--duration", "1", "--rate", "50", "--nodes", "5", "--json")
    done = raftmon("run", "--store", tmp_path, *options)

    warning = "--nodes has no effect on memory, which has no nodes"
    assert warning in done.stderr
    stored = json.loads(done.stdout)["warnings"]
    assert [each for each in stored if "planned operations" not in each] == [warning]  # a busy machine misses the rate


@pytest.mark.parametrize(("more", "named"), [('[[faults]]\nname = "halves"', "faults"), ('begin = "2s"', "begin")])
def test_a_fault_file_has_nothing_that_is_ignored(more, named, tmp_path):
    path = tmp_path / "faults.toml"
    path.write_text(f'[[fault]]\nname = "kill-one"\n{more}\n')
    with pytest.raises(InputError, match=f"'{named}'"):
        make_plan(RunConfig(faults=str(path)))


@pytest.mark.parametrize(("own", "faults"), [("none", "halves,bridge"), ("kill-one", "kill-one,halves,bridge")])
def test_the_faults_after_the_dashes_add_to_those_of_a_cell(own, faults):
    (cell,) = Matrix(("memory",), faults=(own,), options=("--fault", "halves", "--fault", "bridge")).cells()
    assert run_options.config_of(run_options.make_run_parser().parse_args(list(cell.options))).faults == faults
