"""The atlas: cells from kept answers and from a sweep, on one page that needs nothing else."""

import contextlib
import json
import re
from dataclasses import replace
from html.parser import HTMLParser

import pytest
from markdown_it import MarkdownIt
from msgspec import structs

from raftmon.driver.cli import main
from raftmon.driver.scenarios.loader import by_any_name
from raftmon.driver.tools.releases import atlas, bisect
from raftmon.driver.tools.releases.atlas_page import html, markdown
from raftmon.driver.tools.releases.tables import AtlasCell, AtlasRow, AtlasTable, merge_tables
from raftmon.driver.tools.trials.matrix import Matrix
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import RaftmonError
from tests.support.browsing import browser, serious  # noqa: F401
from tests.support.fake_trials import attempt_row, fake_attempts, fake_runs

pytestmark = pytest.mark.extended

SHOWN, NOT = "shown", "not shown"
SCENARIO = """
from raftmon.scenario import Scenario

SCENARIO = Scenario("late", "nats", "a title", "seen", "needs", affected=("nats@2.12.1",),
                    fixed_in=("2.12.6",), fixed_source="https://example.org/fix")


def play(stage):
    return None
"""


def test_known_bugs_by_release_are_measured_once(tmp_path, monkeypatch, capfd):
    made = []

    def play_once(one, store):
        made.append(one.request.version)
        shown = one.request.version == "nats@2.12.5" or (one.request.version == "nats@2.12.7" and one.cell.seed == "1")
        return attempt_row(SHOWN, "<seen>") if shown else attempt_row(NOT)

    def with_server(system, spec, options):
        if spec == "nats@2.12.9":
            raise RaftmonError(f"cannot build it; see {tmp_path}/store/build.log")

    fake_attempts(monkeypatch, play_once)
    monkeypatch.setattr(bisect, "with_server", with_server)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "late.py").write_text(SCENARIO)
    releases = "nats@2.12.9,nats@2.12.5,nats@2.12.6,nats@2.12.7"
    command = ["atlas", "--releases", releases, "--scenarios", "late.py", "--json"]
    assert main(command) == 0
    assert sorted(made) == ["nats@2.12.5"] * 3 + ["nats@2.12.6"] * 3 + ["nats@2.12.7"] * 3
    (table,) = json.loads(capfd.readouterr().out)["tables"]
    cells = table["rows"][0]["cells"]
    assert {name: (cell["said"], cell["means"]) for name, cell in cells.items()} == {
        "nats@2.12.5": ("3 of 3", "bad"),
        "nats@2.12.6": ("0 of 3", "good"),
        "nats@2.12.7": ("1 of 3", "open"),
        "nats@2.12.9": ("not set up", "open"),
    }
    assert cells["nats@2.12.5"]["command"] == (
        "raftmon reproduce ./late.py --affected nats@2.12.5 --control none --repeat 3"
    )
    assert cells["nats@2.12.9"]["why"] == "cannot build it; see store/build.log"  # no reader has this machine
    assert table["columns"] == ["nats@2.12.5", "nats@2.12.6", "nats@2.12.7", "nats@2.12.9"]
    assert (table["runs"], table["seconds"]) == (9, 9.0)
    row = table["rows"][0]
    assert (row["with_it"], row["without_it"]) == (["2.12.5", "2.12.7"], ["2.12.6"])
    assert row["disagrees"] == "2.12.7 should be free of it, and showed it."
    assert main(command) == 0
    assert len(made) == 9
    page = (tmp_path / "atlas.html").read_text()
    assert "&lt;seen&gt;" in page
    assert '2.12.6 <a href="https://example.org/fix">source</a>' in page


RESULTS = {
    "checkers": {
        "set": {"checker": "set", "valid": "invalid", "details": {"anomalies": {"lost": 1269, "stale": 2}}},
        "stores": {"checker": "stores", "valid": "valid", "details": {"anomalies": {"late": 3}}},
        "availability": {
            "checker": "availability",
            "valid": "valid",
            "details": {
                "label": "neither",
                "windows": [{"links": []}],
                "sentence": "Every node answered.",
                "served": [{"operations": 9, "answered": 9}, {"operations": 9, "answered": 2}],
            },
        },
    }
}


def test_systems_under_faults_are_a_sweep_that_is_gone_on_with(tmp_path, monkeypatch):
    done = []

    def run(cell, store):
        done.append(cell.key)
        row = RunRow(verdict="valid", sentence="fine", outage_ms=1500.0 * (cell.fault == "halves"), seconds=10.0)
        if (cell.system, cell.fault, cell.seed) != ("nats", "halves", "2"):
            return row
        (store / "run").mkdir()
        (store / "run" / "results.json").write_text(json.dumps(RESULTS))
        return structs.replace(row, verdict="invalid", sentence="two leaders", path=str(store / "run"))

    fake_runs(monkeypatch, run)
    matrix, pool = Matrix(systems=("etcd", "nats"), faults=("none", "halves"), repeat=3), TrialPool(tmp_path)
    table = atlas.measure_faults(matrix, pool, 10.0, lambda text: None)
    assert [row.name for row in table.rows] == ["etcd", "nats"]
    assert (table.rows[0].cells["none"].said, table.rows[0].cells["none"].facts) == ("valid", ())
    assert table.rows[0].promise.startswith("Strict serializability")
    found = table.rows[1].cells["halves"]
    assert (found.said, found.means, found.why) == ("invalid 1 of 3", "bad", "two leaders. Every node answered.")
    assert found.facts == (
        "neither consistent nor available",
        "1,269 lost, 2 stale",
        "7 requests without an answer",
        "silent 1.5 s",
    )
    assert "--system nats" in found.command
    assert "--fault halves" in found.command
    assert len(done) == table.runs == 12
    assert table.seconds == 120.0
    assert atlas.measure_faults(matrix, pool, 10.0, lambda text: None) == table
    assert len(done) == 12


class _Page(HTMLParser):
    """Collects what a page asks of other places, and what its cells say."""

    def __init__(self, text):
        super().__init__()
        self.fetched, self.orders = [], []
        self.feed(text)

    def handle_starttag(self, tag, attributes):
        given = dict(attributes)
        if tag in ("script", "img", "link", "iframe"):
            self.fetched += [given[name] for name in ("src", "href") if name in given]
        if "data-order" in given and tag == "td":
            self.orders.append(given["data-order"])


def _bug(name, **shown):
    """A row of a bug of system a, by how many of 3 attempts showed it on each version (``v1=3``)."""
    means = {0: "good", 3: "bad"}
    cells = {
        f"a@{version[1:]}": AtlasCell(
            f"{count} of 3", means.get(count, "open"), "raftmon run", "<seen>", None, 3, 1.0, count
        )
        for version, count in shown.items()
    }
    return AtlasRow(
        name,
        "<title>",
        cells,
        ("https://example.org/1", "javascript:alert(1)"),
        "<set x>",
        "<promise>",
        "https://b/#c",
        "<needs>",
        "a@2",
        ("2",),
        "https://b/fix",
    )


def test_the_page_fetches_nothing_and_has_no_markup_of_others():
    table = AtlasTable("T", ("a@1", "a@2", "a@3"), (_bug("a|b", v1=3, v2=0),), "a")
    text = html([table])
    page = _Page(text)
    assert page.fetched == []
    assert page.orders == ["<needs>", "a@2", "1 or earlier", "2", "fixed in 2; <set x>", "0 3 of 3", "2 0 of 3", "3"]
    assert "javascript:alert" not in text
    assert "<title>T" not in text
    assert '&lt;promise&gt; <a href="https://b/#c">documentation</a>' in text
    said = markdown([table])
    known = "&lt;needs> | a@2 | 1 or earlier | 2 | [fixed in 2](https://b/fix); &lt;set x>"
    assert rf"| a\|b | {known} | **3 of 3** | 0 of 3 | – |" in said
    assert "Promised: &lt;promise> [documentation](https://b/#c)" in said


def test_markdown_of_a_foreign_table_has_no_markup_of_its_own():
    said = {"about": "a\n# b", "promise": "![x](https://example.org/p.png) @all"}
    row = replace(_bug("x", v1=3), **said, promise_source="javascript:alert(1)", fixed_source="javascript:alert(1)")
    page = MarkdownIt("commonmark").enable("table").render(markdown([AtlasTable("T\n\n# <b>", ("a@1",), (row,), "a")]))
    assert re.findall("<(?:a|img|h1|b)[ >]", page) == []
    assert "![x](https://example.org/p.png) @\u2060all" in page


ROWS = (_bug("x", v1=0), _bug("y", v1=3), _bug("z", v1=1))


def test_a_click_on_a_heading_puts_the_bugs_first(browser):  # noqa: F811
    cell = AtlasCell("valid", "good", "raftmon run", facts=("silent 1.5 s",))
    faults = AtlasTable(
        "Faults", ("none",), (AtlasRow("redis", "", {"none": cell}, promise="p", promise_source="https://b"),)
    )
    with contextlib.closing(browser.new_page(color_scheme="dark")) as page:
        page.set_content(html([AtlasTable("T", ("a@1",), ROWS, "a"), faults]))
        assert serious(page) == []
        for wanted in (["y", "z", "x"], ["x", "z", "y"]):
            page.get_by_role("button", name="1", exact=True).click()
            assert page.eval_on_selector_all("tbody th", "all => all.map(one => one.dataset.order)") == [
                *wanted,
                "redis",
            ]


def test_on_a_phone_without_javascript_in_the_dark_every_cell_is_in_sight(browser):  # noqa: F811
    columns = tuple(f"a@{number}" for number in range(1, 11))
    wide = _bug("x", **{f"v{number}": 3 for number in range(1, 11)})
    phone = {"width": 360, "height": 700}
    with contextlib.closing(browser.new_context(viewport=phone, color_scheme="dark", java_script_enabled=False)) as one:
        page = one.new_page()
        page.set_content(html([AtlasTable("T", columns, (wide,), "a"), AtlasTable("U", columns, (wide,), "a")]))
        ends = [cell.bounding_box() for cell in page.locator("td").all()]
        assert len(ends) == 30
        assert all(box["x"] >= 0 and box["x"] + box["width"] <= phone["width"] for box in ends)
        page.locator("summary").first.click()
        assert page.get_by_text("raftmon run").first.is_visible()
        assert page.get_by_role("button").count() == 0


def _measured(system, name, cells, machine):
    row = AtlasRow(
        name, "old words", {one: AtlasCell(said, "bad", "raftmon run", "", None, 3, 60.0) for one, said in cells}
    )
    columns = tuple(one for one, _ in cells)
    return AtlasTable(f"Known bugs of {system}, by release", columns, (row,), system, (machine,))


def test_tables_of_two_machines_become_one_page_without_measuring(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    one = _measured("nats", "nats-late-ack", [("nats@2.12.5", "first"), ("nats@2.9.10", "first")], "one machine")
    two = _measured("nats", "nats-late-ack", [("nats@2.10.27", "second"), ("nats@2.12.5", "second")], "another")
    three = _measured("etcd", "mine", [("etcd@3.5.1", "third")], "another")
    (tmp_path / "a.json").write_text(json.dumps({"tables": [one.to_json()]}))
    (tmp_path / "b.json").write_text(json.dumps({"tables": [two.to_json(), three.to_json()]}))
    assert main(["atlas", "--join", "a.json", "b.json", "--markdown", "atlas.md", "--json"]) == 0
    nats, etcd = map(AtlasTable.from_json, json.loads(capfd.readouterr().out)["tables"])
    assert nats.columns == ("nats@2.9.10", "nats@2.10.27", "nats@2.12.5")
    assert [nats.rows[0].cells[name].said for name in nats.columns] == ["first", "second", "second"]
    assert (nats.measured, nats.runs, nats.seconds) == (("one machine", "another"), 9, 180.0)
    assert nats.rows[0].about == "a late response commits an entry of an earlier term"
    assert nats.rows[0].promise_source.startswith("https://docs.nats.io/")
    assert etcd.rows[0].about == "old words"
    assert nats.rows[0].needs.startswith("a partition deposes the leader")
    assert "nats-late-ack" in (tmp_path / "atlas.md").read_text()


def test_a_bug_that_has_another_name_today_is_known_by_its_old_one():
    table = _measured("etcd", "etcd-20418", [("etcd@3.5.1", "3 of 3")], "one machine")
    cell = replace(table.rows[0].cells["etcd@3.5.1"], command="raftmon reproduce etcd-20418 --affected etcd@3.5.1")
    (row,) = atlas.refresh_texts(replace(table, rows=(replace(table.rows[0], cells={"a": cell}),)), by_any_name()).rows
    assert (row.name, row.cells["a"].command) == (
        "etcd-copied-read",
        "raftmon reproduce etcd-copied-read --affected etcd@3.5.1",
    )


def test_systems_that_were_measured_apart_stand_in_one_table():
    def faults(workload, system, fault):
        row = AtlasRow(system, "", {fault: AtlasCell("x", "good", "y")})
        return AtlasTable(f"Systems under faults, workload {workload}", (fault,), (row,))

    one, other = merge_tables(
        [faults("set", "nats", "none"), faults("queue", "nats", "none"), faults("set", "etcd", "halves")]
    )
    assert (one.columns, [row.name for row in one.rows]) == (("none", "halves"), ["nats", "etcd"])
    assert [row.name for row in other.rows] == ["nats"]


def test_the_first_atlases_said_counts_in_words_alone():
    old = {"said": "shown 1 of 3", "means": "open", "command": "raftmon run", "why": "", "run": None}
    row = {"name": "x", "about": "", "cells": {"a@1": old}, "sources": []}
    table = AtlasTable.from_json({"title": "T", "columns": ["a@1"], "rows": [row], "system": "a", "measured": []})
    assert (table.rows[0].cells["a@1"].said, table.rows[0].cells["a@1"].shown) == ("1 of 3", 1)


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"tables": [{}]}', '{"tables": [{"title": "a", "rows": []}]}'])
def test_a_file_that_no_atlas_wrote_is_refused(tmp_path, monkeypatch, capfd, text):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.json").write_text(text)
    assert main(["atlas", "--join", "a.json"]) == 64
    assert "--join a.json: this is not what raftmon atlas --json prints" in capfd.readouterr().err
    assert not (tmp_path / "atlas.html").exists()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ([], "say what is to be measured"),
        (["--releases", "2.12.6"], "write a system and its version"),
        (["--releases", "nosuch@2,nats@2.12.6"], "raftmon knows no bugs of nosuch"),
        (["--join", "nosuch.json"], "--join nosuch.json: it cannot be read (No such file"),
        (["--systems", "memory", "--faults", "kill-everybody"], "kill-everybody"),
        (["--systems", "memory,redis(nosuch=1)"], "the system redis has no option 'nosuch'"),
        (["--systems", "redis(wait)"], "write its settings as redis(NAME=VALUE,NAME=VALUE)"),
        (["--releases", "nats@2.12.6", "--recommended"], "--recommended is about --systems"),
        (["--systems", "memory", "-o", "mine.txt"], "mine.txt is there already and is no page of raftmon"),
    ],
)
def test_what_cannot_be_measured_is_refused_in_words(tmp_path, monkeypatch, capfd, words, said):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.txt").write_text("my own")
    assert main(["atlas", *words]) == 64
    assert said in capfd.readouterr().err
