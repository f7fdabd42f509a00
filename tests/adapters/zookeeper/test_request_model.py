"""What the model of znodes expects, without a server."""

from __future__ import annotations

from raftmon.adapters.zookeeper.requests import API
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.testing.server_features.api_model import PossibleStates


def test_a_request_to_a_paused_server_may_take_effect_after_later_ones() -> None:
    states = PossibleStates(API, {"a": ["1.", 0]})
    states.lost([("delete", {"node": "a/x", "version": -1})])
    assert states.after(("create", {"node": "a/x", "value": "2."}), "done", 0.0, 0.0) is None
    assert states.wrong({"a": ["1.", 0]}, 0.0) is None
    assert states.wrong({"a": ["1.", 0], "a/x": ["2.", 0]}, 0.0) is None
    found = states.wrong({}, 0.0)
    assert found is not None
    assert found[0] is FindingKind.LOST


def test_ephemeral_znodes_disappear_with_their_session_or_later() -> None:
    states = PossibleStates(API, {})
    for node, ending, response in (("a", "left", None), ("b", "end_session", "done")):
        created = ("create", {"node": node, "value": "1.", "ephemeral": True})
        assert states.after(created, "done", 0.0, 0.0) is None
        assert states.after((ending, {}), response, 0.0, 0.0) is None
    found = states.wrong({"b": ["1.", 0]}, 0.0)
    assert found is not None
    assert found[0] is FindingKind.BACK
    assert states.wrong({"a": ["1.", 0]}, 0.0) is None
    assert states.wrong({}, 0.0) is None
    assert states.after(("get", {"node": "a"}), ["no", "NoNodeError"], 0.0, 0.0) is None
    assert states.wrong({"a": ["1.", 0]}, 0.0) is not None


def test_an_ephemeral_znode_has_no_children() -> None:
    states = PossibleStates(API, {})
    assert states.after(("create", {"node": "a", "value": "1.", "ephemeral": True}), "done", 0.0, 0.0) is None
    assert states.after(("create", {"node": "a/x", "value": "2."}), "done", 0.0, 0.0) is not None
