"""The period of a rule is the time in which it affected messages."""

import pytest

from raftmon.monitor.rules.rule import RuleSet
from tests.monitor.message_rules.bench import NAMES, Bench, S
from tests.monitor.raft.wire import raftpb


@pytest.mark.parametrize(
    ("action", "emptied_s", "stop_s"), [("drop", 0, 2), ("hold", 0, 6), ("hold", 4, 4), ("hold", 1.5, 2)]
)
def test_a_hold_lasts_beyond_its_window_until_its_messages_are_released(action, emptied_s, stop_s):
    bench = Bench(f"MsgVoteResp {action} for 2s").stream()
    bench.play(raftpb(6))
    bench.engine.tallies["r1"].emptied_ns = emptied_s * S
    bench.engine.load(RuleSet((), NAMES), 6 * S)

    (window,) = bench.engine.windows(9 * S)
    assert window["stop_ns"] == stop_s * S
