"""A leader reacts to a message as it got it. n1 leads term 2, and gets term 7 after one second."""

import contextlib
import sqlite3

import pytest

from raftmon.driver.analysis.account.reading import read_raft
from raftmon.driver.analysis.account.words import describe_change
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.monitor.raft.treatment import DeliveryReport, ForgedMessage, name_rule, parse_treatment
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.account.test_roles import MS, lead
from tests.monitor.raft.wire import message
from tests.support.counters import make_counters


def rewrite(store, rule):
    response = message("MsgHeartbeatResp", "n2", "n1", 2, at_ms=1010)
    store.add(response, f"rewrite MsgHeartbeatResp term 2 index 0 (commit 1 -> 0; term 2 -> 7){name_rule(rule)}")


def forge(store, rule):
    forged = ForgedMessage("MsgHeartbeatResp", "n2", "n1", 7, 0, 0, 0, False, rule)
    (report,) = parse_treatment(str(DeliveryReport(forged, True, 0))).reports
    store.add_forged(report.message, 1010 * MS, 1, delivered=True)


@pytest.mark.parametrize(("alter", "how"), [(rewrite, "rewritten"), (forge, "forged")])
@pytest.mark.parametrize(
    ("schema", "recorded", "blamed"), [(4, "second, 50%", "second, 50%"), (3, "", "first or second, 50%")]
)
def test_a_step_down_names_the_altered_message_and_its_rule(tmp_path, alter, how, schema, recorded, blamed):
    store = MessageStore(tmp_path / "messages.sqlite", {"schema_version": schema}, live=False)
    for sent in sorted(lead("n1", ["n2", "n3"], 2, 100, 1000), key=lambda each: each.time_ns):
        store.add(sent)
    alter(store, recorded)
    store.finish([], {}, [])
    if schema == 3:
        with contextlib.closing(sqlite3.connect(store.path)) as older:
            older.executescript("DROP TABLE rewrites; ALTER TABLE forged DROP COLUMN rule")
    links = {"first": "n2->n1", "second, 50%": "n2->n1", "elsewhere": "n3->n1"}
    windows = [{"name": name, "hit_links": [link]} for name, link in links.items()]
    recording = Recording.open(store.path)
    recording.counters = make_counters({"rule_windows": windows, "rules": {name: {"changed": 1} for name in links}})

    raft = read_raft(recording.messages, None, RunLog())
    told = [describe_change(change, 0) for change in raft.roles if change.ends]
    assert told == [f"n1 steps down: it received MsgHeartbeatResp of term 7 from n2 ({how} by rule {blamed})"]
