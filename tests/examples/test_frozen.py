"""The frozen examples give their golden transcripts, and a seeded bug changes the decision that one of them shows."""

import ast
import re

import pytest

from raftmon.setup.binaries.servers import resolve
from tests.bench.transcripts.sessions import EXAMPLES, run_session
from tests.mutants.etcd_build import build_etcd
from tests.mutants.etcd_edits import VERSION

TESTS = {
    node.name: path
    for path in sorted(EXAMPLES.glob("test_*.py"))
    for node in ast.parse(path.read_text()).body
    if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")
}


def run_example(name, server, folder, **variables):
    (outcome,) = run_session([f"{TESTS[name]}::{name}", f"--raftmon-server={server}"], folder, variables=variables)
    return outcome


def test_each_example_has_a_golden_file_and_each_file_an_example():
    files = (EXAMPLES / "transcripts").glob("*/*")
    owners = {(file.parent.name, file.stem.partition("@")[0]) for file in files}
    assert owners == {(path.stem, name) for name, path in TESTS.items()}


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.parametrize("name", TESTS)
@pytest.mark.parametrize("server", ["etcd", pytest.param(f"etcd@{VERSION}", id="long")])
def test_an_example_gives_its_transcript(server, name, tmp_path):
    resolve(server)
    assert run_example(name, server, tmp_path).problem == ""


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.parametrize(
    ("bug", "name", "wrong_decision"),
    [
        ("votes_despite_leader", "test_checkquorum", r"n1->n2 MsgVoteResp term 2 granted"),
        ("vote_ignores_log", "test_figure_7", r"n4->n1 MsgVoteResp term 8 granted"),
        ("commits_old_term", "test_figure_8e", r"n1->n3 MsgApp term 3 .*commit 1"),
    ],
)
def test_a_seeded_bug_changes_a_transcript(bug, name, wrong_decision, tmp_path):
    server = build_etcd()
    assert run_example(name, server, tmp_path).problem == ""

    outcome = run_example(name, server, tmp_path, SEEDED_BUGS=bug)
    print(outcome.problem)
    assert outcome.has_other_transcript
    assert re.search(rf"^E +\+{wrong_decision}", outcome.problem, re.MULTILINE)
