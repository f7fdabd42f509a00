"""With ``--repeat``, the JUnit file has each round once."""

from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftmon.driver.testing.command import launch
from raftmon.setup.errors import InputError

REPORT = '<testsuites><testsuite><testcase name="{}"/></testsuite></testsuites>'


@pytest.fixture
def run_rounds(tmp_path, monkeypatch):
    def run(*endings):
        remaining = iter(endings)

        def run_child(command, _poll):
            ending = next(remaining)
            if ending != "killed":
                Path(command[-1].removeprefix("--junit-xml=")).write_text(REPORT.format(ending))
            if ending == "interrupted":
                raise KeyboardInterrupt
            return 0 if ending == "passed" else 1

        monkeypatch.setattr(launch, "_run_child", run_child)
        return launch._run_rounds([], 3, print, tmp_path / "out.xml")

    return run


def list_cases(file):
    return [case.get("name") for case in ElementTree.parse(file).iterfind("testsuite/testcase")]


@pytest.mark.parametrize("endings", [["passed"] * 3, ["failed"], ["passed", "failed"]])
def test_the_named_file_has_all_rounds(tmp_path, run_rounds, endings):
    (tmp_path / "out.xml").write_text(REPORT.format("earlier"))
    run_rounds(*endings)
    assert list_cases(tmp_path / "out.xml") == endings
    assert [file.name for file in tmp_path.iterdir()] == ["out.xml"]


def test_an_interrupted_round_counts(tmp_path, run_rounds):
    with pytest.raises(KeyboardInterrupt):
        run_rounds("passed", "interrupted")
    assert list_cases(tmp_path / "out.xml") == ["passed", "interrupted"]


def test_a_killed_round_keeps_the_earlier_ones(tmp_path, run_rounds):
    assert run_rounds("passed", "killed") == 1
    assert list_cases(tmp_path / "out.xml") == ["passed"]


def test_a_foreign_file_stays(tmp_path, run_rounds):
    (tmp_path / "out.xml").write_text("<project/>")
    with pytest.raises(InputError, match=r"out\.xml is there already"):
        run_rounds("passed", "passed", "passed")
    assert (tmp_path / "out.xml").read_text() == "<project/>"
