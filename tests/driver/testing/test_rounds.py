"""With ``--repeat``, each round has a numbered JUnit file, and the named file has all rounds."""

from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftmon.driver.testing import launch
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
    assert [list_cases(file) for file in sorted(tmp_path.glob("out-*.xml"))] == [[ending] for ending in endings]


def test_an_interrupted_round_counts(tmp_path, run_rounds):
    with pytest.raises(KeyboardInterrupt):
        run_rounds("passed", "interrupted")
    assert list_cases(tmp_path / "out.xml") == ["passed", "interrupted"]


def test_the_file_of_an_earlier_command_does_not_count(tmp_path, run_rounds):
    (tmp_path / "out-2.xml").write_text(REPORT.format("earlier"))
    assert run_rounds("passed", "killed") == 1
    assert list_cases(tmp_path / "out.xml") == ["passed"]


@pytest.mark.parametrize("name", ["out.xml", "out-2.xml"])
def test_a_foreign_file_stays(tmp_path, run_rounds, name):
    (tmp_path / name).write_text("<project/>")
    with pytest.raises(InputError, match=f"{name} is there already"):
        run_rounds("passed", "passed", "passed")
    assert (tmp_path / name).read_text() == "<project/>"
