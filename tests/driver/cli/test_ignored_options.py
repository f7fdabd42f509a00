"""Input of ``raftmon run`` that would have no effect gets a warning, or is refused."""

import json

import pytest

from raftmon.driver.cli import run, run_options
from raftmon.driver.cli.ignored_options import describe_ignored_options
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.trials.matrix import Matrix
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
        ("--fault halves --fault kill-one", {}, ["--fault"]),
        ("--rule drop --rule accept -v -v", {}, []),
        ("--client a --client b --rate 5", {"rate": 5}, ["--rate"]),
        ("--client a --client-hosts 3", {"programs": ("a",), "client_hosts": 3}, ["--client-hosts"]),
        ("-d --fault halves", {}, ["--fault"]),
        ("--replay latest --nodes 5 --json -v", {}, ["--nodes"]),
    ],
)
def test_only_options_without_effect_are_named(line, config, ignored):
    arguments = run.parser().parse_args(line.split())
    warnings = describe_ignored_options(arguments, make_plan(RunConfig(**config)))
    assert [warning.split()[0] for warning in warnings] == ignored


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
    monkeypatch.setattr(run_options, "provide", lambda _plan: None)
    monkeypatch.setattr(run_options, "with_server", lambda _system, _server, options: options)
    warnings = run_options.check_matrix(Matrix(options=tuple(line.split()), **lists))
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
