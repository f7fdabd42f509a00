"""A leader reacts to a message as it got it. n1 leads term 2, and gets term 7 after one second."""

import pytest

from raftmon.driver.analysis.account.reading import read_raft
from raftmon.driver.analysis.account.words import describe_change
from raftmon.monitor.raft.database.store import MessageStore, open_store
from raftmon.monitor.raft.treatment import ForgedMessage
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.account.test_roles import MS, lead
from tests.monitor.raft.wire import message
from tests.support.counters import make_counters


def rewrite(store):
    response = message("MsgHeartbeatResp", "n2", "n1", 2, at_ms=1010)
    store.add(response, "rewrite MsgHeartbeatResp term 2 index 0 (commit 1 -> 0; term 2 -> 7)")


def forge(store):
    store.add_forged(ForgedMessage("MsgHeartbeatResp", "n2", "n1", 7, 0, 0, 0, False), 1010 * MS, 1, delivered=True)


@pytest.mark.parametrize(("alter", "how"), [(rewrite, "rewritten"), (forge, "forged")])
def test_a_step_down_names_the_altered_message_and_its_rule(tmp_path, alter, how):
    store = MessageStore(tmp_path / "messages.sqlite", live=False)
    for sent in sorted(lead("n1", ["n2", "n3"], 2, 100, 1000), key=lambda each: each.time_ns):
        store.add(sent)
    alter(store)
    store.finish([], {}, [])
    windows = [{"name": "inflate", "hit_links": ["n2->n1"]}, {"name": "elsewhere", "hit_links": ["n3->n1"]}]
    counters = make_counters(
        {"rule_windows": windows, "rules": {"inflate": {"changed": 1}, "elsewhere": {"changed": 1}}}
    )

    raft = read_raft(open_store(store.path), None, RunLog(), counters)
    told = [describe_change(change, 0) for change in raft.roles if change.ends]
    assert told == [f"n1 steps down: it received MsgHeartbeatResp of term 7 from n2 ({how} by rule inflate)"]
