"""A run's report: made of whatever files there are, and of nothing else."""

import contextlib
from dataclasses import replace

import orjson
import pytest

from raftmon.driver.analysis.report.report import render_report, write_report
from raftmon.driver.checkers.availability.checker import Availability
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.setup.errors import InputError
from tests.driver.analysis.report.test_linearization import Page
from tests.driver.analysis.results.test_outages import tell
from tests.driver.checkers.making import INFO, history, op
from tests.monitor.raft.wire import message
from tests.support.counters import complete_counters

MS = 1_000_000


def whole_run(folder):
    """A folder with every file, of a run in which n1 was cut off for a second."""
    operations, events = [], []
    for node in ("n1", "n2"):
        for ms in range(0, 3000, 20):
            good = node == "n2" or not 1000 <= ms < 2000
            back = (ms + 3) * MS if good else None
            operations.append(
                op(len(operations), "write", ms, ms * MS, back, node=node, **({} if good else {"outcome": INFO}))
            )
    for number, one in enumerate(operations):
        base = {"process": one.process, "f": "write", "key": "k", "value": number}
        events.append((one.call_ns, {**base, "type": "invoke", "node": one.node}))
        events.append((one.return_ns or one.call_ns + 1, {**base, "type": one.outcome.value}))
    events.sort(key=lambda event: event[0])
    lines = [orjson.dumps({"index": n, "time_ns": at, **event}) for n, (at, event) in enumerate(events)]
    (folder / "history.jsonl").write_bytes(b"\n".join(lines) + b"\n")
    window = FaultRecord("partition", 1000 * MS, 2000 * MS, nodes=("n1",), links=("n1->n2",))
    served = Availability([window], [Result(Valid.YES, "register", "fine")]).check(history(*operations))
    fault = {
        "name": "partition",
        "start_ns": 1000 * MS,
        "stop_ns": 2000 * MS,
        "did": "cut n1 <b>off</b>",
        "nodes": ["n1"],
    }
    results = {
        "valid": "valid",
        "checkers": {"availability": served.as_json(), "register": Result(Valid.YES, "register", "fine").as_json()},
        "faults": [fault, {"name": "never", "start_ns": None, "stop_ns": None, "did": None, "unavailable": "no disk"}],
        "operations": {
            "write": {"ok": 250, "fail": 0, "info": 50, "latency_ms": {"p50": 3.0, "p99": 16.474, "max": 5694.062}}
        },
        "began_ns": 0,
        "reasons": [],
    }
    (folder / "results.json").write_bytes(orjson.dumps(results, default=str))
    (folder / "config.json").write_bytes(orjson.dumps({"config": {"system": "etcd", "seed": "17"}, "nodes": {}}))
    (folder / "monitor.json").write_bytes(orjson.dumps({"packets": 4242}))
    store = MessageStore(folder / "messages.sqlite")
    store.add(replace(message("MsgApp", "n1", "n2", 2), size=137_170_000), None, True)
    store.add(replace(message("MsgApp", "n1", "n2", 2), size=186), "drop", False)
    store.finish([], {}, [])


def test_everything_the_folder_tells_is_on_the_page(tmp_path):
    whole_run(tmp_path)
    text = render_report(Recording.open(tmp_path))
    page = Page(text)
    assert page.loads == []
    assert len(page.scripts) == 14  # the data and thirteen scripts of ours
    assert orjson.loads(page.scripts[0])["faults"][0]["did"] == "cut n1 <b>off</b>"
    for words in (
        "Consistent, partially unavailable",
        "<td>partition</td>",
        "was not done: no disk",
        "cut n1 &lt;b&gt;off&lt;/b&gt;",
        "<td>MsgApp</td><td>2</td><td>137.2 MB</td><td>1</td>",
        "<dd>4,242</dd>",
        "<dt>seed</dt><dd>17</dd>",
        "<td>write</td><td>250</td><td>0</td><td>0</td><td>50</td><td>3.0 ms</td><td>16.5 ms</td><td>5.7 s</td>",
    ):
        assert words in text


@pytest.mark.parametrize(
    ("config", "title"),
    [
        ({"server": "/a/etcd@3.5.30/etcd", "faults": "kill-leader"}, "etcd 3.5.30, 2 nodes, kill-leader"),
        ({"system": "a/mine.toml", "server": "/bin/mine"}, "mine at /bin/mine, 2 nodes"),
        ({"system": "nats", "faults": "slow,halves,halves"}, "nats, 2 nodes, slow, halves"),
        ({"system": "nats", "faults": "a,b,c,d,e"}, "nats, 2 nodes, 5 kinds of faults"),
        ({"server": "etcd@3.5.1", "servers": {"n2": "etcd@3.6.17"}}, "etcd 3.5.1 (n2: etcd 3.6.17), 2 nodes"),
    ],
)
def test_the_title_says_what_ran(tmp_path, config, title):
    plan = [{"name": name, "start_s": 1, "stop_s": 2} for name in config.get("faults", "").split(",") if name]
    (tmp_path / "config.json").write_bytes(
        orjson.dumps({"config": config, "faults": plan, "nodes": dict.fromkeys(("n1", "n2"), ("10.0.0.1", None))})
    )
    assert f"<h1>{title}</h1>" in render_report(Recording.open(tmp_path))


def test_only_a_failed_check_unfolds_a_section_and_comes_first(tmp_path):
    whole_run(tmp_path)
    unfolded = '<details class="section" open>'
    assert unfolded not in render_report(Recording.open(tmp_path))

    results = orjson.loads((tmp_path / "results.json").read_bytes()) | {"valid": "invalid"}
    results["checkers"]["register"] = Result(Valid.NO, "register", "a stale read").as_json()
    (tmp_path / "results.json").write_bytes(orjson.dumps(results))
    _, checks = render_report(Recording.open(tmp_path)).split(unfolded)
    assert checks.index("✗ register failed") < checks.index("a stale read") < checks.index("– availability")


def test_times_that_the_monitor_spoiled_are_marked_as_such(tmp_path):
    whole_run(tmp_path)
    assert "disturbed" not in Page(render_report(Recording.open(tmp_path))).scripts[0]
    assert "<h2>Operations</h2>" in render_report(Recording.open(tmp_path))
    results = orjson.loads((tmp_path / "results.json").read_bytes())
    results |= {"disturbed": ["held packets left 170.0 ms late"], "incidents": [tell(None, 1.0, 1.9, "cut")]}
    (tmp_path / "results.json").write_bytes(orjson.dumps(results))
    text = render_report(Recording.open(tmp_path))
    assert "Times are disturbed: held packets left 170.0 ms late. The verdict stands" in text
    for title in ("Incidents", "Operations"):
        assert f"<h2>{title} (disturbed)</h2>" in text


def test_a_fault_is_drawn_from_when_it_was_in_force(tmp_path):
    whole_run(tmp_path)
    results = orjson.loads((tmp_path / "results.json").read_bytes())
    results["faults"][0]["in_force_ns"] = 1600 * MS
    (tmp_path / "results.json").write_bytes(orjson.dumps(results))
    text = render_report(Recording.open(tmp_path))
    assert orjson.loads(Page(text).scripts[0])["faults"][0]["start"] == 1.6
    assert "<td>1.60\xa0s</td><td>for 400 ms</td>" in text


@pytest.mark.filterwarnings("ignore:raftmon left out .*results.json")
@pytest.mark.parametrize("absent", ["history.jsonl", "results.json", "config.json", "monitor.json", "messages.sqlite"])
@pytest.mark.parametrize("torn", [False, True], ids=["absent", "torn"])
def test_a_file_that_is_absent_or_torn_leaves_only_its_part_out(tmp_path, absent, torn):
    whole_run(tmp_path)
    if torn:
        (tmp_path / absent).write_bytes((tmp_path / absent).read_bytes()[:10])
    else:
        (tmp_path / absent).unlink()
    is_named = torn and absent == "results.json"
    with pytest.warns(RuntimeWarning, match=f"left out .*{absent}") if is_named else contextlib.nullcontext():
        text = render_report(Recording.open(tmp_path))
    assert text.endswith("</html>\n")
    assert ("there are no results" in text) == (absent == "results.json")
    assert ("there is no config.json" in text) == (absent == "config.json")
    assert (("monitor.json is damaged" if torn else "there is no monitor.json") in text) == (absent == "monitor.json")
    assert ("<td>MsgApp</td>" in text) == (absent != "messages.sqlite")


def test_an_empty_folder_has_a_report_and_no_folder_has_none(tmp_path):
    assert "there are no results" in render_report(Recording.open(tmp_path))
    assert write_report(Recording.open(tmp_path)).read_text() == render_report(Recording.open(tmp_path))
    with pytest.raises(InputError, match="no run"):
        render_report(Recording.open(tmp_path / "missing"))


def test_a_bug_in_the_report_is_named_with_its_line(tmp_path, monkeypatch):
    whole_run(tmp_path)
    monkeypatch.setattr("raftmon.driver.analysis.report.report.name_rules", None)
    with pytest.warns(RuntimeWarning, match=r"TypeError.* at .*report\.py:\d+"), pytest.raises(InputError):
        render_report(Recording.open(tmp_path))


def test_a_verdict_that_is_unknown_begins_with_its_reasons(tmp_path):
    results = {"valid": "unknown", "sentences": ["valid: 3 operations are fine"], "reasons": ["the test failed"]}
    (tmp_path / "results.json").write_bytes(orjson.dumps(results))
    headline = (
        render_report(Recording.open(tmp_path))
        .partition('<section class="verdict unknown"')[2]
        .partition("</section>")[0]
    )
    assert headline.index("UNKNOWN") < headline.index('<dd class="unknown">the test failed</dd>')
    assert headline.index("the test failed") < headline.index("3 operations are fine")


def test_a_command_is_shown_as_code_and_a_value_keeps_its_backticks(tmp_path):
    reasons = ["the value `x` is odd (see `raftmon check <b>`)"]
    (tmp_path / "results.json").write_bytes(orjson.dumps({"valid": "unknown", "reasons": reasons}))
    assert "the value `x` is odd (see <code>raftmon check &lt;b&gt;</code>)" in render_report(Recording.open(tmp_path))


def test_a_message_that_was_delivered_again_and_a_rule_that_matched_nothing_are_told(tmp_path):
    whole_run(tmp_path)
    event = {"event": "message-delivered-again", "author": "me", "message": 7, "to": "n2", "text": "MsgVote <b>"}
    (tmp_path / "events.jsonl").write_bytes(orjson.dumps({"time_ns": 1500 * MS, **event}) + b"\n")
    counters = complete_counters({"rules": {"r1": {}}, "rule_texts": {"r1": "MsgSnap drop"}})
    (tmp_path / "monitor.json").write_bytes(orjson.dumps(counters))
    text = render_report(Recording.open(tmp_path))
    assert "At 1.50 s, message 7 was delivered again to n2: MsgVote &lt;b&gt;" in text
    assert "<td>r1: MsgSnap drop</td>" in text
