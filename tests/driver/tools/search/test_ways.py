"""``raftmon search`` divides its time between the ways that a system supports; an option of one way selects it."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.driver.cli import main
from raftmon.driver.tools.search.commands import search
from raftmon.driver.tools.search.commands.findings import SearchReport
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, EXIT_VALID


@pytest.mark.parametrize(
    ("words", "ways"),
    [
        ("", {"api": 2, "orders": 2, "faults": 2}),
        ("--system redis", {"api": 3, "faults": 3}),
        ("--system rabbitmq", {"api": 3, "faults": 3}),
        ("--only api", {"api": 6}),
        ("--hide etcd-18667", {"api": 6}),
        ("--only faults", {"faults": 6}),
        ("--faults kill-leader", {"faults": 6}),
        ("--losses 0.1", {"orders": 6}),
        ("--never MsgApp", {"orders": 6}),
    ],
)
def test_ways_share_the_minutes(words: str, ways: dict[str, float], monkeypatch: pytest.MonkeyPatch) -> None:
    asked = {}

    def searched(way):
        def search_it(arguments):
            asked[way] = arguments.minutes
            return SearchReport({"of": way}, EXIT_VALID, lambda: None)

        return search_it

    monkeypatch.setattr(search, "_SEARCHES", {way: searched(way) for way in ("api", "orders", "faults")})
    assert main(["search", "--minutes", "6", *words.split()]) == 0
    assert asked == ways


@pytest.mark.parametrize(("api_takes", "others_get"), [(3, 1.5), (9, 1)])
def test_a_way_that_takes_longer_leaves_less_for_the_others(api_takes, others_get, monkeypatch) -> None:
    given, taken = [], []

    def search_it(arguments):
        given.append(arguments.minutes)
        taken.append(arguments.minutes if taken else api_takes)
        return SearchReport({}, EXIT_VALID, lambda: None)

    monkeypatch.setattr(search, "_SEARCHES", dict.fromkeys(("api", "orders", "faults"), search_it))
    monkeypatch.setattr(search, "time", SimpleNamespace(monotonic=lambda: sum(taken) * 60))
    assert main(["search", "--minutes", "6"]) == 0
    assert given == [2, others_get, others_get]


def test_the_last_line_sums_up_several_ways(monkeypatch, capsys):
    statuses = {"api": EXIT_INVALID, "orders": EXIT_UNKNOWN, "faults": EXIT_VALID}
    reports = {way: SearchReport({}, status, partial(print, way)) for way, status in statuses.items()}
    monkeypatch.setattr(search, "_SEARCHES", {way: lambda _, report=report: report for way, report in reports.items()})

    assert main(["search"]) == EXIT_INVALID
    assert capsys.readouterr().out.splitlines()[-1] == (
        "in all: API programs found something; message orders gave no answer; fault timings found nothing"
    )
    assert main(["search", "--only", "api"]) == EXIT_INVALID
    assert capsys.readouterr().out == "api\n"


def test_json_has_each_search_by_name(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    status = {"api": EXIT_UNKNOWN, "orders": EXIT_INVALID, "faults": EXIT_VALID}
    reports = {way: SearchReport({"found": [{"sentence": way}]}, one, lambda: None) for way, one in status.items()}
    monkeypatch.setattr(search, "_SEARCHES", {way: lambda _, one=one: one for way, one in reports.items()})
    assert main(["search", "--json"]) == EXIT_INVALID
    assert json.loads(capsys.readouterr().out) == {
        "orders": {"found": [{"sentence": "orders"}]},
        "found": [{"sentence": way, "way": way} for way in ("orders", "api", "faults")],
        "api": {"found": [{"sentence": "api"}]},
        "faults": {"found": [{"sentence": "faults"}]},
    }


@pytest.mark.parametrize("finders", [["api"], ["api", "orders"], []])
def test_the_output_file_is_written_whichever_way_finds_something(finders, tmp_path, monkeypatch):
    output = tmp_path / "bug.py"
    files = {"api": tmp_path / "bug-api.py", "orders": output}

    def search_by(way, _arguments):
        if way not in finders:
            return SearchReport({"found": []}, EXIT_VALID, lambda: None)
        files[way].write_text(way)
        return SearchReport({"found": [{"file": str(files[way])}]}, EXIT_INVALID, lambda: None)

    monkeypatch.setattr(search, "_SEARCHES", {way: partial(search_by, way) for way in ("api", "orders", "faults")})
    main(["search", "-o", str(output)])
    expected = {"bug.py": finders[-1], "bug-api.py": "api"} if finders else {}
    assert {file.name: file.read_text() for file in tmp_path.glob("*.py")} == expected


def test_a_hidden_bug_must_be_known(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["search", "--hide", "etcd-1", "--store", str(tmp_path), "-o", str(tmp_path / "x.py")]) == EXIT_USAGE
    assert "--hide etcd-1: etcd has no such known bug" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
