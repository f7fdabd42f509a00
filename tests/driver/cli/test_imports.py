"""Small commands do not import the slow parts that they have no use for."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

HISTORY = '{"process":0,"type":"invoke","f":"write","value":1}\n{"process":0,"type":"ok","f":"write","value":1}\n'
LIST_MODULES = "import atexit, sys; atexit.register(lambda: print(*sys.modules, file=sys.stderr))"
RUN_COMMAND = "from raftmon.driver.cli import main; sys.exit(main())"


def list_imports(program: str, *arguments: str) -> set[str]:
    command = [sys.executable, "-c", f"{LIST_MODULES}; {program}", *arguments]
    return set(subprocess.run(command, capture_output=True, text=True, check=True).stderr.split())


def test_the_check_of_a_history_imports_nothing_that_reads_a_run(tmp_path):
    (tmp_path / "history.jsonl").write_text(HISTORY)
    modules = list_imports(RUN_COMMAND, "check", str(tmp_path / "history.jsonl"))
    assert "raftmon.driver.checkers.register" in modules
    assert not modules & {
        "raftmon.driver.analysis.verdict.checks",
        "raftmon.monitor.rules",
        "raftmon.monitor.raft.codecs",
    }


def test_the_help_of_compare_imports_nothing_that_makes_a_run():
    modules = list_imports(RUN_COMMAND, "compare", "--help")
    assert "raftmon.driver.tools.compare.commands.compare" in modules
    assert not modules & {"pytest", "numpy", "raftmon.driver.run.plan"}


def test_the_plugin_costs_other_projects_no_codec_and_no_reader_of_runs():
    modules = list_imports("import raftmon.driver.testing.plugin")
    assert "raftmon.driver.testing.plugin" in modules
    assert not modules & {"numpy", "raftmon.monitor", "raftmon.driver.storage.recording"}
