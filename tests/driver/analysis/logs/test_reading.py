"""The grid of a recording: in the terminal, in Python, in the report, and for the captures of other systems."""

import json
import re
from pathlib import Path

import pytest

import raftmon
from raftmon.driver.analysis.logs.grid import format_grid
from raftmon.driver.analysis.logs.reading import list_log_changes, read_logs
from raftmon.driver.analysis.report import log_list
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.treatment import ForgedMessage
from raftmon.setup.errors import InputError
from tests.driver.analysis.logs.simulation import Simulation
from tests.driver.analysis.messages.recordings import acknowledge, append, record
from tests.driver.analysis.report.failover import record_failover
from tests.monitor.raft.wire import message
from tests.support.browsing import browser, serious

__all__ = ["browser"]

CAPTURES = Path(__file__).parents[3] / "monitor" / "raft" / "cuts" / "data"


@pytest.fixture
def failover(tmp_path):
    return record_failover(tmp_path)


@pytest.fixture(scope="module")
def simulated(tmp_path_factory):
    folder = record_failover(tmp_path_factory.mktemp("simulated"))
    (folder / "events.jsonl").write_text("")
    simulation = Simulation(seed=1)
    while len(simulation.sent) < 600:
        simulation.step()

    store = MessageStore(folder / "messages.sqlite")
    for number, each in enumerate(simulation.sent):
        fields = {name: each[name] for name in ("log_term", "index", "commit", "reject")}
        entries = [(entry["term"], entry["index"], b"") for entry in each["operations"]]
        sent = message(each["kind"], each["from"], each["to"], each["term"], entries=entries, at_ms=number, **fields)
        sent.snapshot_index, sent.snapshot_term = each["snapshot_index"] or 0, each["snapshot_term"] or 0
        sent.reject_hint = each["reject_hint"]
        store.add(sent, *((f"drop {sent.kind} term 0 index 0", False) if each["arrival"] else (None, True)))
    store.finish([], {}, [])
    return Recording.open(folder)


def read_drawn_rows(page):
    return [row.split() for row in page.locator("#grid tr").all_inner_texts()]


def format_rows(grid):
    return [line.split() for line in format_grid(grid, width=200).replace("│", "").splitlines()[: len(grid) + 1]]


def test_the_seconds_of_a_message_give_the_logs_just_after_it(failover, capsys):
    assert main(["messages", str(failover), "--logs-at", "2.015"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "node role     term commit last │ 1 2 3",
        "n1   down        2      1    1 │ 2     +",
        "n2   leader      3      1    3 │ 2 3 3 +",
        "n3   follower    3           2 │ 2 3 ?",
        "? not proven by the messages",
        "+ may have more entries",
    ]
    assert main(["messages", str(failover), "--logs-at", "end", "--node", "n3", "--format", "json"]) == 0
    (log,) = json.loads(capsys.readouterr().out)["nodes"].values()
    assert log["spans"] == [{"first": 1, "last": 1, "term": 2}, {"first": 2, "last": 101, "term": 3}]
    assert raftmon.load(failover).logs_at(2.0155)["n3"].terms(1) == [2, 3, 3]


@pytest.mark.parametrize(("moment", "is_noted"), [("2.015", False), ("end", False), ("500", True)])
def test_a_moment_after_the_last_message_is_noted(failover, capsys, moment, is_noted):
    assert main(["messages", str(failover), "--logs-at", moment]) == 0
    assert ("the messages end at" in capsys.readouterr().err) == is_noted


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--logs-at", "1", "--since", "0"], "leave out --since"),
        (["--logs-at", "1", "--format", "csv"], "has no csv form"),
        (["--logs-at", "1", "--where", "term > 9"], "selects no message"),
    ],
)
def test_options_that_do_not_fit_are_refused(failover, capsys, options, words):
    assert main(["messages", str(failover), *options]) == 64
    assert words in " ".join(capsys.readouterr().err.split())


def test_a_filter_chooses_the_group(tmp_path, capsys):
    messages = [append("n1", "n2", 2, 5), append("n1", "n2", 2, 6), append("n2", "n1", 7, 9, after_term=7)]
    messages += [acknowledge("n1", "n2", 7, 9)]
    for sent, group in zip(messages, "aabb", strict=True):
        sent.group = group
    record(tmp_path, *messages)
    for options, last_index in (([], 6), (["--where", "group = b"], 9)):
        assert main(["messages", str(tmp_path), "--logs-at", "end", "--format", "json", *options]) == 0
        assert json.loads(capsys.readouterr().out)["nodes"]["n1"]["last_index"] == last_index
    with pytest.raises(InputError, match="no decoded message shows a log of group c"):
        read_logs(Recording.open(tmp_path), group="c")


def test_a_node_with_other_data_is_unknown(failover):
    with (failover / "events.jsonl").open("a") as events:
        print(json.dumps({"time_ns": 3 * 10**9, "event": "node begins on other data", "node": "n3"}), file=events)
    assert [read_logs(Recording.open(failover), at_s)["n3"].last_index for at_s in (2.9, 3.1)] == [101, 0]


@pytest.mark.slow
@pytest.mark.parametrize("system", ["consul", "dqlite", "etcd", "kafka", "nats", "ovsdb", "pysyncobj"])
def test_a_capture_of_each_system_ends_with_a_majority_that_has_the_committed_entries(system, capsys):
    assert main(["messages", str(CAPTURES / f"{system}.pcapng.zst"), "--logs-at", "end", "--format", "json"]) == 0
    logs = json.loads(capsys.readouterr().out)["nodes"].values()
    leader = max((log for log in logs if log["role"] == "leader"), key=lambda log: log["term"])
    terms = [log["spans"][-1]["term"] for log in logs if log["last_index"] >= leader["commit"] > 0]
    assert terms.count(leader["term"]) > len(logs) / 2


def test_the_changes_add_up_to_the_grid(simulated):
    changes = list(list_log_changes(simulated))
    for at_ms in range(5, 600, 85):
        last = {log.node: log for time_ns, log in changes if time_ns <= at_ms * 1_000_000}
        assert last == dict(read_logs(simulated, at_ms / 1000))


def test_a_long_run_has_the_grid_around_its_events_and_names_the_command_elsewhere(browser, failover, monkeypatch):
    monkeypatch.setattr(log_list, "MAX_MESSAGES", 100)
    recording = Recording.open(failover)
    page = browser.new_page()
    page.goto(write_report(recording).as_uri())
    page.evaluate("raftmonStory.ready")
    for at_s in (2.015, 2.505):  # the second follows slices that were skipped
        page.evaluate("t => raftmonStory.goTo(t)", at_s)
        page.wait_for_selector(f"#grid-moment:has-text('at {at_s:.6f} s')")
        assert read_drawn_rows(page) == format_rows(read_logs(recording, at_s))

    page.evaluate("raftmonStory.goTo(2.35)")
    page.wait_for_selector("#grid-moment:has-text('--logs-at=2.350000')")
    assert read_drawn_rows(page) == []
    page.close()


def test_the_changes_have_no_keys_and_no_values(failover):
    assert not re.search(r"key\d|put", repr(list(list_log_changes(Recording.open(failover)))))


def test_the_report_draws_the_grid_of_the_terminal_for_the_selected_message(browser, simulated):
    page = browser.new_page()
    page.goto(write_report(simulated).as_uri())
    page.evaluate("raftmonStory.ready")
    page.uncheck("#fold")
    drawn = ""
    for position in range(3, 600, 49):
        select = "n => { const { diagram } = raftmonStory.inspector; diagram.moveCursor(diagram.rows.indexOf(n)); }"
        page.evaluate("raftmonStory.inspector.select(null)")
        page.evaluate(select, position)
        page.wait_for_selector(f"#grid-moment:has-text('at {position / 1000:.6f} s')")
        assert read_drawn_rows(page) == format_rows(read_logs(simulated, position / 1000))
        drawn += page.inner_text("#grid-moment") + page.inner_text("#grid")
    assert all(sign in drawn for sign in ("diverge", "?", "\ts\t", "+"))
    assert serious(page) == []
    page.close()


@pytest.mark.slow
def test_the_frame_of_entries_has_each_entry_once(failover):
    pytest.importorskip("pandas")
    entries = raftmon.load(failover).entries
    assert entries.log_index.tolist() == list(range(1, 102))
    columns = ["message", "leader", "term", "op", "key", "value"]
    assert entries[columns].head(2).to_numpy().tolist() == [
        [1, "n1", 2, "put", "k", "0"],
        [38, "n2", 3, "put", "key2", "v"],
    ]


def test_the_listing_has_the_log_terms_of_appends_and_rejections(tmp_path, capsys):
    rejection = message("MsgAppResp", "n2", "n1", 5, index=8, log_term=3, reject=True)
    record(tmp_path, append("n1", "n2", 5, 9, after_term=4), rejection)
    assert main(["messages", str(tmp_path)]) == 0
    _, first, second = capsys.readouterr().out.splitlines()
    assert "prev 4/8, " in first
    assert second.endswith("rejected, hint 0, log term 3")


@pytest.mark.parametrize(
    ("term", "previous", "index", "reject"),
    [(2, 50, 50, True), (9, 2, 2, False), (9, 0, 2, False)],
    ids=["rejected", "accepted", "answered with the commit index"],
)
def test_the_response_to_a_forged_append_says_nothing_about_a_log(term, previous, index, reject, tmp_path):
    store = MessageStore(tmp_path / "messages.sqlite", {"finished": True})
    response = message("MsgAppResp", "n2", "n1", term, index=index, reject=reject)
    sent = [append("n1", "n2", 2, 2), append("n1", "n2", 2, 3), acknowledge("n2", "n1", 2, 3), append("n1", "n2", 2, 4)]
    for number, each in enumerate([*sent, response], start=1):
        each.time_ns = number * 10
        store.add(each, None, True)
    store.add_forged(ForgedMessage("MsgApp", "n1", "n2", term, 2, previous, 0, False), 45, 1, True)
    store.finish((), {}, [each.channel for each in (*sent, response)])

    log = read_logs(Recording.open(tmp_path))["n2"]
    assert (log.terms(1), log.possible_index) == ([2, 2, 2], 4)
