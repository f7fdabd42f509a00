"""``raftmon change-check``: what makes a changed server worse than its base, and what is chance."""

import json
import os
import re
from xml.etree import ElementTree

import pytest
from markdown_it import MarkdownIt
from msgspec.structs import replace

from raftmon.driver.cli import main
from raftmon.driver.cli.disk_full import StoreRoom
from raftmon.driver.tools.releases.commands import change_check, two_servers
from raftmon.driver.tools.releases.regression import compare_runs, make_cells
from raftmon.driver.tools.trials.rows import RunRow
from tests.support.fake_trials import fake_runs

pytestmark = pytest.mark.extended


def row(outage_ms=300.0, verdict="valid", broken=(), sentence="said"):
    verdict = "invalid" if broken else verdict
    return RunRow(
        verdict=verdict,
        sentence=sentence,
        outage_ms=outage_ms,
        path=f"/runs/{outage_ms}",
        seconds=1.0,
        violations={name: f"{name} is broken" for name in broken},
    )


BASE = [row(ms) for ms in (300.0, 320.0, 310.0, 900.0, 305.0)]


@pytest.mark.parametrize(
    ("base", "change", "answer", "why"),
    [
        (BASE, BASE, "no worse", ""),
        (BASE, [row(ms + 5) for ms in (300.0, 320.0, 310.0, 900.0, 305.0)], "no worse", ""),
        (BASE, [row(ms) for ms in (5000.0, 5100.0, 4900.0, 5000.0, 5300.0)], "worse", "outages were longer"),
        (BASE, [row(ms) for ms in (5000.0, 310.0, 4900.0, 300.0, 5300.0)], "no worse", ""),  # as the base once was
        (BASE[:3], [row(5000.0)] * 3, "no worse", "outages were not compared"),
        (
            BASE,
            [*BASE[1:], row(broken=["register"])],
            "not known",
            "register, in 1 of 5 runs and in 0 of 5 with the base",
        ),
        (BASE, [row(broken=["register"])] * 5, "worse", "register, in 5 of 5 runs and in 0 of 5 with the base"),
        ([*BASE, row(broken=["set"])], [*BASE, row(broken=["set"])], "no worse", "as with the base: set"),
        ([*BASE, row(broken=["set"])], [*BASE, row(broken=["set", "register"])], "not known", "register is broken"),
        (BASE, [*BASE, row(verdict="error", sentence="it hangs")], "not known", "the change has no verdict: it hangs"),
        ([*BASE, row(verdict="unknown")], BASE, "not known", "the base has no verdict"),
        ([*BASE, row(verdict="unknown")], [row(broken=["register"])] * 6, "worse", "register is broken"),
    ],
)
def test_a_change_is_worse_by_a_new_violation_or_by_outages_that_chance_does_not_explain(base, change, answer, why):
    found = compare_runs("halves", base, change)
    assert found.answer == answer
    assert why in found.why


def test_where_servers_differ_both_run_more_often_until_it_is_sure_or_enough():
    odd = [*BASE[1:], row(broken=["register"])]
    assert compare_runs("halves", BASE, odd, 1, 20).more == 5
    assert compare_runs("halves", BASE * 3, odd * 3, 1, 20).more == 5
    assert compare_runs("halves", BASE * 4, odd * 4, 1, 20).more == 0
    assert compare_runs("halves", BASE, BASE, 1, 20).more == 0
    assert compare_runs("halves", BASE * 2, [row(broken=["register"])] * 10, 1, 20).more == 0


def test_both_servers_have_the_same_runs_and_take_turns_in_coming_first():
    made = list(make_cells("etcd", ("base", "new"), "set", ("halves", "none"), 2, 7, ("--nodes", "5")))
    assert [one.system for one in made] == ["base", "new"] * 2 + ["new", "base"] * 2
    assert len({one.key for one in made}) == 8
    of = {name: [one.options[4:] for one in made if one.system == name] for name in ("base", "new")}
    assert sorted(of["base"]) == sorted(of["new"])


def run_with_slow_change(cell, _store):
    return row(300.0 + cell.number + 4000.0 * (cell.system == "./new|1" and cell.fault == "halves"))


def test_the_answer_is_a_comment_and_a_case_for_each_fault(monkeypatch, tmp_path, capfd):
    fake_runs(monkeypatch, run_with_slow_change)
    monkeypatch.setattr(change_check, "check_cells", list)
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": spec})
    command = ["change-check", "--from", "etcd@3.5.30", "--to", "./new|1", "--faults", "halves,kill-leader", "--json"]
    comment, cases = tmp_path / "comment.md", tmp_path / "cases.xml"
    assert main([*command, "--markdown", str(comment), "--junit", str(cases), "--store", str(tmp_path / "store")]) == 1
    found = json.loads(capfd.readouterr().out)
    assert [(one["fault"], one["answer"]) for one in found["faults"]] == [
        ("halves", "worse"),
        ("kill-leader", "no worse"),
    ]
    assert r"**raftmon: ./new\|1 beside its base: worse**" in comment.read_text()
    rows = [line for line in comment.read_text().splitlines() if line.startswith("| `")]
    assert [line.count("|") for line in rows] == [5, 5]
    assert "**worse**" in rows[0]
    suite = ElementTree.parse(cases).getroot()
    assert (suite.get("tests"), suite.get("failures")) == ("2", "1")
    assert [case.get("name") for case in suite] == ["halves", "kill-leader"]


def test_what_a_run_found_stays_text_in_the_comment(monkeypatch, tmp_path):
    hostile = "a read gives <lost> @all ![x](https://example.org/p.png)\n# \x1b[31m\u202e"

    def run(cell, _store):
        return replace(row(verdict="invalid"), violations={"register": hostile}) if cell.system == "./new" else row()

    fake_runs(monkeypatch, run)
    monkeypatch.setattr(change_check, "check_cells", list)
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": spec})
    comment = tmp_path / "comment.md"
    command = ["change-check", "--from", "etcd@3.5.30", "--to", "./new", "--faults", "halves", "--store"]
    assert main([*command, str(tmp_path / "store"), "--markdown", str(comment)]) == 1
    page = MarkdownIt("commonmark").enable("table").render(comment.read_text(encoding="utf-8"))
    assert "&lt;lost&gt; @\u2060all ![x](https://example.org/p.png) # \\u001b[31m\\u202e" in page
    assert not re.search("<(img|a|lost|h1)", page)


def test_an_interrupted_check_is_resumed_unless_the_binary_was_built_anew(monkeypatch, tmp_path, capfd):
    begun = []

    def run(cell, _store):
        begun.append(cell.number)
        if len(begun) == 3:
            raise KeyboardInterrupt
        return row(broken=["set"])

    fake_runs(monkeypatch, run)
    monkeypatch.setattr(change_check, "check_cells", list)
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": spec})
    binary = tmp_path / "etcd"
    binary.write_text("one")
    command = ["change-check", "--from=etcd@3.5.30", f"--to={binary}", "--faults=halves", "--runs=2"]
    command += [f"--store={tmp_path / 'store'}"]

    assert main(command) == 130
    assert "--resume continues it" in capfd.readouterr().err
    assert main([*command, "--resume"]) == 0
    assert "invalid as with the base: set" in capfd.readouterr().out
    assert begun == [0, 1, 2, 2, 3]

    binary.write_text("other")
    assert main([*command, "--resume"]) == 0
    assert begun[5:] == [0, 1, 2, 3]


def test_a_full_disk_ends_the_comparison_with_what_was_compared(monkeypatch, tmp_path, capfd):
    def run(cell, _store):
        assert cell.number < 2, "it went on"
        if cell.number == 0:
            return row(300.0)
        monkeypatch.setattr(StoreRoom, "_free_bytes", lambda _: 30 << 20)  # too little for a cluster
        return row(verdict="error")

    fake_runs(monkeypatch, run)
    monkeypatch.setattr(change_check, "check_cells", list)
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": spec})
    command = ["change-check", "--from", "etcd@3.5.30", "--to", "./new", "--faults", "halves", "--store"]
    assert main([*command, str(tmp_path / "store")]) == os.EX_SOFTWARE
    output, errors = capfd.readouterr()
    assert "the disk was full; runs of the base: 1, of the change: 0" in output
    assert errors.count("make room, or give --store a folder on another disk") == 1


@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        (["--runs", "0"], "--runs is 0"),
        (["--most-runs", "-1"], "--most-runs is -1"),
        (["--faults", "halves,,"], "has an empty entry"),
        (["--system", "memory"], "are the same server"),
    ],
)
def test_what_cannot_be_compared_is_refused_before_any_run(options, sentence, tmp_path, capfd, monkeypatch):
    monkeypatch.setattr(two_servers, "with_server", lambda system, spec, options: {"server": "/the/same"})
    command = ["change-check", "--from", "etcd@3.5", "--to", "etcd@3.5.36", "--store", str(tmp_path / "store")]
    assert main([*command, *options]) == os.EX_USAGE
    assert sentence in capfd.readouterr().err
    assert not (tmp_path / "store").exists()
