"""Keys stay text in the script and in the Markdown of a report."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from markdown_it import MarkdownIt

from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.tools.search.api import report
from raftmon.driver.tools.search.api.spec_loader import declared_api

pytestmark = pytest.mark.extended

KEYS = ["k{6*7}", "{user1}.cart", 'a"b', "a'b", "a\\n", "{lease}", "@a"]


def run_line(system: str, request: str, arguments: dict[str, object]) -> list[object]:
    """Execute the script's line for a request of the object A. Return the arguments that the client gets."""
    client = MagicMock()
    names = dict.fromkeys(["ctl", "db", "do", "js", "ask"], client)
    exec(declared_api(system).script.line(request, arguments, 1), {**names, "s": "A", "lease": "7"})
    return [value for call in client.mock_calls for value in (*call.args, *call.kwargs.values())]


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize(
    ("system", "request_name", "argument", "others", "prefix"),
    [
        ("etcd", "put", "key", {"value": "1.", "lease": 5}, "A/"),
        ("redis", "SET string value", "string", {"value": "1"}, "A:"),
        ("nats", "publish", "subject", {"size": 0}, "A."),
        ("nats", "remove_key", "subject", {"purge": False}, "A."),
        ("nats", "purge", "subject", {"keep": 0}, "A."),
        ("zookeeper", "create", "node", {"value": "1"}, "/A/"),
    ],
)
def test_the_client_gets_the_key_as_it_is(system, request_name, argument, others, prefix, key) -> None:
    assert prefix + key in run_line(system, request_name, {argument: key, **others})


@pytest.mark.parametrize("key", KEYS)
def test_ovsdb_gets_rows_and_options_as_they_are(key: str) -> None:
    (operation,) = run_line("ovsdb", "set", {"row": key, "option": key, "number": 1})
    assert operation["where"] == [["name", "==", f"A{key}"]]
    assert operation["mutations"][0] == ["options", "delete", ["set", [key]]]


def test_etcdctl_gets_the_lease_and_quoted_keys_in_a_transaction() -> None:
    put = {"key": 'a "{b}', "value": "1.", "lease": 5}
    assert "--lease=7" in run_line("etcd", "put", put)

    transaction = {"if": [{"key": 'a"', "version": 0}], "then": [["put", put]], "else": []}
    given = 'ver("A/a\\"") = "0"\n\nput "A/a \\"{b}" 1. --lease=7\n\n\n'
    assert run_line("etcd", "txn", transaction) == ["txn", given]


@pytest.mark.parametrize("key", ["<b>*x*</b>", "`a` _b_ [c](d) &amp; \\* ~~e~~", "```"])
def test_the_rendered_report_shows_the_key_as_it_is(key: str, tmp_path: Path, monkeypatch) -> None:
    program = {"steps": [{"request": "put", "arguments": {"key": key, "size": 0, "lease": None}}]}
    (tmp_path / "keys.py").write_text(
        "from raftmon.scenario import Scenario\n"
        f"SCENARIO = Scenario(system='etcd', title='t', seen='s', needs='n', control_without={key!r})\n"
        f"PROGRAM = CONTROL = {program!r}\n"
    )
    monkeypatch.setattr(report, "resolve", lambda _spec: SimpleNamespace(system="etcd", version="3", path=tmp_path))
    monkeypatch.setattr(report, "run_script", lambda text, _server: report.ScriptRun(text, key, True, True))
    report.write_report(tmp_path / "r.md", load_scenario(str(tmp_path / "keys.py")), "etcd", {}, f"{key} is lost")

    blocks = MarkdownIt().enable("strikethrough").parse((tmp_path / "r.md").read_text())
    spans = [(span.type, span.content) for block in blocks for span in block.children or ()]
    assert {("text", f"{key} is lost"), ("text", f"put key={key} size=0"), ("code_inline", key)} <= set(spans)
    assert [block.content for block in blocks if block.info == "text"] == [f"{key}\n"] * 2
