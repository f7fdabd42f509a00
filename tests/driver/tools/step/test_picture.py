"""The space-time diagram of a schedule: where each arrow begins and ends."""

from __future__ import annotations

from raftmon.driver.tools.step.view import draw_diagram

APP, ANSWER, BEAT = "n1 n2 MsgApp t0 i0 e1", "n2 n1 MsgAppResp t0 i1", "n1 n2 MsgHeartbeat t0"


def test_an_arrow_goes_from_the_step_that_sent_it_to_the_one_that_delivered_it() -> None:
    steps = ["do write n1 5", f"give {APP}", f"again {APP}", f"lose {ANSWER}", "kill n1"]
    found = draw_diagram([APP, BEAT, ANSWER, ANSWER], [1, 1, 2, 3], steps)
    arrows = [(one["kind"], one["sent"], one["ended"], one["fate"]) for one in found["arrows"]]
    assert arrows == [
        ("MsgApp", 1, 2, "arrived"),
        ("MsgAppResp", 2, 4, "lost"),
        ("MsgAppResp", 3, None, "in flight"),
        ("MsgApp", 1, 3, "again"),
    ]
    assert found["marks"] == [{"at": 1, "node": "n1", "text": "write n1 5"}, {"at": 5, "node": "n1", "text": "kill n1"}]


def test_a_heartbeat_is_drawn_once_somebody_delivers_it() -> None:
    assert draw_diagram([BEAT], [0], [])["arrows"] == []
    assert [one["ended"] for one in draw_diagram([BEAT], [0], [f"give {BEAT}"])["arrows"]] == [1]
