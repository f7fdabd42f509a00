"""A TOML file becomes an adapter, or is refused with the place of its mistake."""

import subprocess
from pathlib import Path

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.capabilities import LocalRead
from raftmon.adapters.hooks import has_local_reads
from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import code_of
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology

LINES = {"node": "'true'", "put": "'PUT http://{host}:80/{key} {value}'", "get": "'GET http://{host}:80/{key}'"}


@pytest.fixture
def describe(tmp_path):
    def write(**lines):
        path = tmp_path / "mine.toml"
        path.write_text("".join(f"{key} = {value}\n" for key, value in {**LINES, **lines}.items() if value))
        return str(path)

    return write


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("raeds", "'local'", "line 4, raeds: unknown key; did you mean reads"),
        ("reads", "'stale'", "line 4, reads: 'stale' is unknown"),
        ("node", "'true {hots}'", "line 1, node: unknown placeholder {hots}; did you mean host"),
        ("node", "'./absent'", "line 1, node: there is no program"),
        ("node", "'true && true'", "no shell runs it"),
        ("node", "'true $RAFTMON_UNSET'", "RAFTMON_UNSET is not set"),
        ("node", "['true']", "wrong form"),
        ("node", "true true", "not TOML.*line 1"),
        ("get", None, "lacks get"),
        ("put", "'PUT http://{host}:80/{key}'", "line 2, put: the template lacks {value}"),
        ("put", """'PUT http://{host}:80/ {"{key}": {value}}'""", "line 2, put: the body is not JSON"),
        ("get", "'GET http://localhost:80/{key}'", "does not address the node"),
        ("get", "'GET http://{host}:port/{key}'", "no valid port"),
        ("get", "'http://{host}:80/{key}'", "unknown form"),
        ("get", """'grpc://{host}:80/Get {"key": "{key}"}'""", "add proto"),
        ("get", """'sh -c "echo {key}"'""", "a shell would execute"),
        ("missing", "'('", "line 4, missing: this is not a regular expression"),
        ("failed", "'a{99999999999}'", "line 4, failed: this regular expression cannot be compiled"),
        pytest.param("failed", f"'a{{{'9' * 5000}}}'", "line 4, failed: this regular", id="long-count"),
        pytest.param("failed", f"'{'(' * 2000}{')' * 2000}'", "line 4, failed: this regular", id="deep-groups"),
        ("node", "'true\u00a0--id {i}'", "line 1, node: the command has the character no-break space"),
        ("node", '"true \\u0000"', "line 1, node: the command has a null character"),
        ("survives", "[['crash']]", "line 4, survives"),
        ("files", "{'../x' = ''}", "not inside"),
        ("survives", "['fire']", "line 4, survives"),
        ("election_timeout_ms", "[300, 150]", "wrong form"),
        ("traits", "{check_quorum = 3}", "type bool"),
        ("fields", "{mine = 'prevLogIdx'}", "line 4, fields.*prevLogIndex"),
        ("codec", "'etdc'", "line 4, codec: .*did you mean etcd"),
        ("codec", "'absent.py'", "line 4, codec: .*no such .py file"),
        ("outcomes", "{Stored = 'yes'}", "line 4, outcomes.*success, reject"),
        ("proto", "'absent.proto'", "line 4, proto: there is no file"),
        pytest.param("proto", f"'{'x' * 5000}'", "line 4, proto: there is no file", id="long-name"),
        ("descriptor", '"\\u0000"', "line 4, descriptor: .* is not the name of a file"),
        ("init", "'--join {leader}'", "line 4, init: unknown placeholder {leader}"),
        ("init", "'POST http://{host}:80/ [{all}]'", "line 4, init: the body is not JSON"),
        ("join", "['--join', 3]", "line 4, join: .*wrong form"),
        ("join", "['--join', '{leader}:8000']", 'line 4, join: .*a command.*write "--join {leader}:8000"'),
        ("init", "['--id', 'first']", 'line 4, init: .*write "--id first"'),
        ("init", "'--bootstrap  # first'", "line 4, init: a comment inside the quotes"),
        ("join", "'true {leader} #once'", "line 4, join: a comment inside the quotes"),
        ("join", "'./absent {leader}'", "line 4, join: there is no program"),
        ("node", "'true x{flags}'", "line 1, node: {flags} stands for whole arguments"),
        ("local_get", "'GET http://{host}:80/'", "line 4, local_get: the template lacks {key}"),
        ("maelstrom", "'true'", "line 1, node: this key has no meaning"),
    ],
)
def test_a_mistake_is_refused_with_its_place(describe, key, value, message):
    with pytest.raises(InputError, match=f"mine.toml.*{message}"):
        system(describe(**{key: value}))


def test_a_node_gets_its_arguments_files_and_variables(describe, tmp_path):
    (tmp_path / "node.sh").write_text('echo "$ID $# $1 $(cat cluster.conf) $PWD"')
    path = describe(
        node="'ID={i0} sh node.sh {others}'", peer="'{name}'", separator="' '", files="{'cluster.conf' = '{all}'}"
    )
    topology = Topology.star(3, 1)

    command = system(path).command(topology.nodes[1], topology, tmp_path / "with space")

    assert subprocess.check_output(command.argv, text=True) == f"1 2 n1 n1 n2 n3 {command.data}\n"


def test_only_a_node_without_data_gets_flags_and_only_the_first_start_founds(describe, tmp_path):
    adapter = system(describe(node="'true {flags} end'", init="['NEW=1', '--new']", join="'+ join {leader}'"))
    new = Topology.star(2, 1)
    established = new.with_members(new.node_names())
    first, second = new.nodes

    def start(node, topology):
        return " ".join(adapter.command(node, topology, tmp_path).argv[2:])

    assert start(first, new) == "NEW=1 true --new end"
    assert start(second, new) == f"true join {first.address} end"
    assert start(first, established) == f"true join {second.address} end"
    (tmp_path / "data" / "log").mkdir(parents=True)
    assert start(first, established) == start(second, established) == "true end"


def test_the_commands_of_join_run_in_order_until_each_succeeds(describe, tmp_path):
    (tmp_path / "admin.sh").write_text('echo "$@" >> calls; test -e tried || { touch tried; exit 1; }')
    steps = "['sh admin.sh add {name} {leader}', 'sh admin.sh voters {joined}']"
    topology = Topology.star(3, 1)

    system(describe(peer="'{i}'", join=steps)).join_cluster(topology.nodes[1], topology, 60.0)

    add = f"add n2 {topology.nodes[0].address}"
    assert (tmp_path / "calls").read_text().splitlines() == [add, add, "voters 1,2"]


def test_a_failed_init_is_reported_with_its_response(describe):
    with pytest.raises(Definite, match=r"init failed \(false\): the response was 'EXIT 1'"):
        system(describe(init="'false'")).found_cluster(Topology.star(3, 1), 0.0)


def test_a_library_gives_the_traits_that_the_file_does_not_declare(describe):
    adapter = system(describe(traits="{append_entries = 8}"))
    adapter.use_codecs(["etcd"])
    assert not adapter.raft_traits.check_quorum

    adapter.use_codecs(["hashicorp-raft"])
    assert adapter.raft_traits.check_quorum
    assert adapter.raft_traits.append_entries == 8


@pytest.mark.parametrize("name", ["hraftd", "raftexample"])
def test_the_files_of_the_libraries_read_local_stores(name):
    path = Path(__file__).parents[3] / "examples" / "libraries" / f"{name}.toml"
    assert isinstance(system(str(path), {"server": "true"}), LocalRead)


def test_a_run_asks_only_for_what_the_file_claims(describe):
    modest = make_plan(RunConfig(system=describe(survives="[]", reads="'local'")))
    assert modest.workload.parameters()["cas"] == 0
    assert [fault.name for fault in modest.faults] == ["partial-partition"]
    assert has_local_reads(system(modest.config.system))

    full = make_plan(RunConfig(system=describe(cas="'true {key} {expected} {value}'")))
    assert full.workload.parameters()["cas"] > 0
    assert "kill-leader" in [fault.name for fault in full.faults]
    assert not has_local_reads(system(full.config.system))


def test_a_stored_run_with_such_a_file_needs_trust(describe):
    assert code_of(RunConfig(system=describe())) == [describe()]


def test_a_pasted_space_in_a_request_gets_a_warning(describe, capsys):
    system(describe())
    assert not capsys.readouterr().err
    system(describe(put="'PUT http://{host}:80/{key} {value}\u00a0'"))
    assert "line 2, put: this has the character no-break space" in capsys.readouterr().err


def test_flags_may_have_a_quoted_hash_and_be_followed_by_a_command(describe):
    assert system(describe(init="""["--color '#fff' --tag=a#b", "true"]"""))


def test_a_server_need_not_be_executable_after_its_interpreter(describe, tmp_path):
    jar = tmp_path / "my server.jar"
    jar.touch()
    path = describe(node="'true -jar $SERVER'")
    topology = Topology.star(1)

    command = system(path, with_server(path, str(jar), {})).command(topology.nodes[0], topology, tmp_path)

    assert command.argv[-2:] == ("-jar", str(jar))
    with pytest.raises(InputError, match="not executable"):
        system(describe(node="'$SERVER'"), with_server(path, str(jar), {}))


def test_a_step_before_the_server_runs_in_its_data_folder_and_only_at_the_first_start(tmp_path):
    path = tmp_path / "mine.toml"
    requests = 'put = "true {key} {value}"\nget = "true {key}"'
    path.write_text(f'node = "ls"\ninit = "before: mkdir of-{{name}}"\n{requests}')
    new = Topology.star(3)

    for topology in (new, new.with_members(new.node_names())):
        command = system(str(path)).command(new.nodes[0], topology, tmp_path / "n1")
        assert subprocess.check_output(command.argv, text=True) == "of-n1\n"
