"""etcd's declaration for ``raftmon search`` on a real cluster: what etcd does is what the model expects."""

from __future__ import annotations

import time
from pathlib import Path
from random import Random

import orjson
import pytest

from raftmon.adapters.api_spec import draw_value
from raftmon.adapters.registry import with_server
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.testing.server_features.api_model import PossibleStates
from raftmon.driver.tools.search.api.causes import known_faults
from raftmon.driver.tools.search.api.program import program_of
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.driver.tools.search.api.worker import ApiWorker
from tests.adapters.request_programs import played
from tests.support.retries import attempts

pytestmark = [pytest.mark.net, pytest.mark.servers]

PUT = {"key": "a", "size": 0, "lease": None}
NOW = {"range": ["a", "z"], "revision": "now"}


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    result = played(
        tmp_path,
        "etcd",
        None,
        {"request": "grant", "arguments": {"slot": 0, "ttl_s": 60, "negative": True}},
        {"request": "write_many", "arguments": {"count": 300}},
        {"request": "put", "arguments": {**PUT, "lease": 0}},
        {"request": "put", "arguments": {**PUT, "key": "b"}, "times": 10},
        {"request": "get", "arguments": {"range": ["b", ""], "revision": "old"}},
        {"request": "watch", "arguments": {"revision": "oldest"}},
        {"request": "progress", "arguments": {"revision": "oldest"}},
        {"request": "slow_watch"},
        {"fault": "rotate", "during_s": 0.02},
        {"request": "time_to_live", "arguments": {"lease": 0}, "times": 50},
        {"fault": "cut", "node": "leader"},
        {
            "request": "txn",
            "arguments": {
                "if": [{"key": "a", "version": 1}],
                "then": [["delete", {"range": ["b", ""]}], ["get", NOW]],
                "else": [],
            },
        },
        {"fault": "heal"},
        {"fault": "defragment", "node": "follower"},
        {"request": "revoke", "arguments": {"lease": 0}},
        {"request": "compact", "arguments": {"revision": "last"}},
        {"fault": "compact"},
        {"fault": "restart-all"},
        {"request": "put", "arguments": PUT},
        {"request": "get", "arguments": NOW},
        {"request": "delete", "arguments": {"range": ["a", "z"]}},
        copies=2,
    )
    assert result.failures == []
    assert (result.made, result.judged) == (2, 2)
    assert not [line for line in result.trace if "* " in line and "Error" in line]  # compact and defragment


def test_every_option_of_reads_and_writes_does_what_the_model_expects(tmp_path: Path) -> None:
    def ask(request: str, **arguments: object) -> dict[str, object]:
        return {"request": request, "arguments": arguments}

    every, again = {"range": ["a", "z"], "revision": "now"}, {**PUT, "key": "b"}
    reads = [
        {"limit": limit, "only": only, "order": order}
        for limit in (0, 1, 5)
        for only in ("", "keys", "count")
        for order in ("", "down", "created", "changed")
    ]
    rest = ["delete", {"range": ["a", "\0"]}]
    result = played(
        tmp_path,
        "etcd",
        None,
        ask("grant", slot=0, ttl_s=60, negative=False),
        ask("put", **{**PUT, "keeps": "value"}),  # there is no key yet
        ask("put", **PUT | {"lease": 0}),
        ask("put", **again),
        ask("put", **PUT | {"key": "c"}),
        ask("put", **again | {"keeps": "value", "lease": 0}),
        ask("put", **PUT | {"keeps": "lease"}),
        *[ask("get", **every, **one) for one in reads],
        ask("txn", **{"if": [], "then": [rest, ["put", PUT], ["get", every]], "else": []}),
        ask(
            "txn",
            **{
                "if": [{"key": "a", "version": 1}],
                "else": [],
                "then": [
                    ["put", again],
                    ["txn", {"if": [{"key": "b", "version": 0}], "then": [["get", every]], "else": []}],
                ],
            },
        ),
        ask("watch", revision="oldest"),
        ask("get", **every | {"revision": "old"}),
        ask("delete", range=["b", "\0"]),
        copies=2,
    )
    assert result.failures == []
    assert (result.made, result.judged) == (2, 2)
    refused = [line for line in result.trace if "'no'" in line or '"no"' in line]
    assert {"key not found" in line or "duplicate key" in line for line in refused} == {True}, result.trace


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("etcd-15220", FindingKind.RESPONSE),
        ("etcd-15271", FindingKind.HISTORY),  # only a member that is restored from a snapshot shows it
        ("etcd-17529", FindingKind.RESPONSE),
        ("etcd-18089", FindingKind.HISTORY),  # only watches that begin after the compaction lack the delete
    ],
)
def test_a_program_shows_a_known_bug(tmp_path: Path, name: str, kind: FindingKind) -> None:
    fault = next(one for one in known_faults("etcd") if (one.name, one.kind) == (name, kind))
    for attempt in attempts(3, "the server's race was missed"):
        (folder := tmp_path / str(attempt)).mkdir()
        if found := played(folder, "etcd", "etcd@3.5.1", **fault.program.to_json()).failures:
            break
    assert [one.kind for one in found][:1] == [kind]


def test_a_transaction_that_reads_before_a_compaction_is_a_known_bug(tmp_path: Path) -> None:
    ways = [one for one in known_faults("etcd") if one.name == "etcd-18667"]
    (fault,) = [one for one in ways if one.without.startswith("compact")]
    found = played(tmp_path / "with", "etcd", "etcd@3.5.1", **fault.program.to_json()).failures
    assert [one.kind for one in found][:1] == [fault.kind]
    assert played(tmp_path / "without", "etcd", "etcd@3.5.1", **fault.control.to_json()).failures == []


def test_a_cluster_with_other_settings_gets_the_network_of_the_last_one(tmp_path: Path) -> None:
    api = declared_api("etcd")
    put = {"request": "put", "arguments": PUT}
    bench = ApiWorker("etcd", with_server("etcd", None, {}), api, tmp_path)
    try:
        for settings in ({}, {"snapshot-count": 100}):
            program = program_of({"steps": [put, {"fault": "cut"}, put], "settings": settings}, api.requests)
            played_one = bench.play(program)
            assert (played_one.failures, played_one.made) == ([], 1)
        assert bench.clusters == 2
    finally:
        bench.close()


def test_a_late_put_may_have_a_lease_whose_slot_has_another_one() -> None:
    api = declared_api("etcd")
    states = PossibleStates(api, api.begin({}))

    def call(request: str, number: int, **arguments: object) -> tuple[str, dict[str, object]]:
        return request, api.fill(states.one, request, arguments, number)

    now_s = time.time()
    grant = {"slot": 0, "ttl_s": 60}
    first = call("grant", 1, **grant)
    assert states.after(first, [1, "done"], now_s, now_s) is None
    states.lost([call("put", 2, **{**PUT, "lease": 0})])
    assert states.after(call("grant", 3, **grant), [1, "done"], now_s, now_s) is None
    assert states.after(call("put", 4, **PUT), [2, []], now_s, now_s) is None
    late = ["a", "2.", 2, 3, 2, first[1]["lease"]]
    assert states.after(call("put", 5, **PUT), [4, [late]], now_s, now_s) is None


def test_a_read_of_the_past_may_include_a_put_without_a_response() -> None:
    """Only the response to the read shows at which revision such a put took effect."""
    api = declared_api("etcd")
    states, now_s = PossibleStates(api, api.begin({})), time.time()

    def read(revision: int, *pair: object) -> str | None:
        request = ("get", {"range": ["a", "z"], "revision": revision})
        return states.after(request, [4, [[["a", *pair, None]], 1, False]], now_s, now_s)

    assert states.after(("put", {**PUT, "value": "1."}), [2, []], now_s, now_s) is None
    states.lost([("put", {**PUT, "value": "2."})])
    assert read(3, "2.", 2, 3, 2) is None
    assert read(2, "1.", 2, 2, 1) is None
    assert read(0, "1.", 2, 2, 1) is not None


def test_the_model_leaves_a_copied_state_as_it_was() -> None:
    api, random = declared_api("etcd"), Random(1)
    state = api.begin({})
    for number in range(400):
        request = random.choice(["put", "put", "delete", "txn", "grant", "revoke", "get"])
        given = {name: draw_value(random, values) for name, values in api.requests[request].arguments.items()}
        arguments = api.fill(state, request, given, number)
        before, after = orjson.dumps(state), api.copied(state)
        api.model(after, request, arguments, [number + 1])
        assert orjson.dumps(state) == before, request
        state = after
    assert len(state["events"]) > 100


@pytest.mark.parametrize("missing", [False, True])
def test_a_watch_gives_the_known_events_if_a_put_had_no_response(missing: bool) -> None:
    api = declared_api("etcd")
    states, now_s = PossibleStates(api, api.begin({})), time.time()

    def after(request: str, arguments: dict[str, object], response: object) -> str | None:
        return states.after((request, api.fill(states.one, request, arguments, 1)), response, now_s, now_s)

    assert after("put", PUT, [2, []]) is None
    states.lost([("put", api.fill(states.one, "put", PUT | {"key": "c"}, 9))])
    assert after("delete", {"range": ["a", ""]}, [4, [["a", "1.", 2, 2, 1, 0]]]) is None
    events = [[3, 0, "c", "9."], *([] if missing else [[4, 1, "a", ""]])]
    wrong = after("watch", {"revision": "oldest"}, [2, [[2, 0, "a", "1."], *events]])
    assert wrong is None if not missing else "the documentation says" in str(wrong)
