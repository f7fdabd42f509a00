"""A program on a cluster in memory: a right one is silent, and what a wrong one does is found."""

from __future__ import annotations

import math
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon.driver.testing.server_features.api_findings import FailureSignature, FindingKind
from raftmon.driver.tools.search.api import executor, faults, objects
from raftmon.driver.tools.search.api.executor import ProgramResult, ProgramRun
from raftmon.driver.tools.search.api.faults import Nodes
from raftmon.driver.tools.search.api.program import FaultStep, program_of
from raftmon.search import NotDone, Overtaken
from raftmon.setup.errors import InputError
from tests.driver.tools.search.api.lossy import LossyApi, LossyClient, LossyCluster

PUT = {"request": "put", "arguments": {"key": "a", "size": 0}}
DELETE = {"request": "delete", "arguments": {"key": "a"}}
GET = {"request": "get", "arguments": {"key": "a"}}
RESTART = {"fault": "restart", "node": "n2"}


def played(cluster: LossyCluster, *steps: dict[str, Any], **more: Any) -> ProgramResult:
    api = LossyApi(cluster)
    program = program_of({"steps": list(steps), "objects": [{"colour": "red"}], **more}, api.requests)
    return ProgramRun(program, Nodes(cluster, api), "p").play()


def test_a_right_cluster_is_silent(tmp_path: Path) -> None:
    found = played(LossyCluster(tmp_path), PUT, GET, RESTART, DELETE, {"fault": "cut"}, PUT, {"fault": "heal"}, GET)
    assert (found.failures, found.judged, found.made) == ([], 1, 1)
    assert any("restart n2 (leader: n1)" in line for line in found.trace)


@pytest.mark.parametrize(("calm", "node"), [(True, "n2"), (False, "n1")])
def test_in_a_calm_program_a_lone_object_leaves_a_node_that_is_cut_off(tmp_path: Path, calm: bool, node: str) -> None:
    found = played(LossyCluster(tmp_path), PUT, {"fault": "cut", "node": "n1"}, GET, calm=calm)
    assert next(line for line in found.trace if " get " in line).endswith(f"{node})")


@pytest.mark.parametrize("fault", ["roll", "settle"])
def test_an_alarm_ends_the_wait_for_a_node_and_the_program(tmp_path, monkeypatch, fault) -> None:
    monkeypatch.setattr(LossyApi, "alarms", lambda _self, _host: ["CORRUPT"])
    assert any("get" in line for line in played(LossyCluster(tmp_path / "quick"), PUT, {"fault": fault}, GET).trace)
    monkeypatch.setattr(faults, "_SETTLE_S", math.inf)
    monkeypatch.setattr(LossyApi, "ready", lambda *_: False)
    found = played(LossyCluster(tmp_path / "slow"), PUT, {"fault": fault}, GET)
    assert {one.kind for one in found.failures} == {FindingKind.ALARM}
    assert not any("get" in line for line in found.trace)


@pytest.mark.parametrize(
    ("fault", "kind", "text"),
    [
        ("forget", FindingKind.LOST, "1 of 1 cells that must be there are missing"),
        ("lag", FindingKind.DIFFER, "n2 lacks 1 cell that another node has: ['a']"),
        ("end", FindingKind.ENDED, "n2 ended by itself"),
    ],
)
def test_what_a_restart_does_wrong_is_found(tmp_path: Path, fault: str, kind: FindingKind, text: str) -> None:
    found = played(LossyCluster(tmp_path, fault), PUT, RESTART, copies=3)
    assert {one.kind for one in found.failures} == {kind}
    assert text in found.failures[0].text
    assert found.failed_objects(FailureSignature(kind)) == ({None} if kind is FindingKind.ENDED else {0, 1, 2})


def test_a_wrong_response_does_not_hide_a_wrong_watch_but_lost_data_explains_it(tmp_path, monkeypatch) -> None:
    observer = SimpleNamespace(wrong=lambda: ["an event came twice"], close=lambda: None)
    monkeypatch.setattr(LossyApi, "observe", lambda *_: observer)
    found = played(LossyCluster(tmp_path / "loses", "forget"), PUT, RESTART)
    assert [one.kind for one in found.failures] == [FindingKind.LOST]
    monkeypatch.setattr(LossyClient, "ask", lambda *_: "never written")
    found = played(LossyCluster(tmp_path / "invents"), GET)
    assert [one.kind for one in found.failures] == [FindingKind.RESPONSE, FindingKind.HISTORY]


def test_no_fault_waits_for_a_node_that_ended_by_itself(tmp_path: Path) -> None:
    cluster = LossyCluster(tmp_path)
    found = Nodes(cluster, LossyApi(cluster))
    cluster.down.add("n2")
    assert [found.is_healthy(name) for name in found.names] == [True, False, True]


def test_no_fault_waits_for_the_others_when_a_node_has_ended_by_itself(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(faults, "_SETTLE_S", math.inf)
    monkeypatch.setattr(LossyApi, "ready", lambda *_: False)
    cluster = LossyCluster(tmp_path)
    cluster.down.add("n2")
    assert not Nodes(cluster, LossyApi(cluster)).wait_until_serving("n1")


def test_a_program_ends_when_a_node_has_ended_by_itself(tmp_path: Path) -> None:
    found = played(LossyCluster(tmp_path, "end"), PUT, RESTART, GET)
    assert {one.kind for one in found.failures} == {FindingKind.ENDED}
    assert not any("get" in line for line in found.trace)


def test_a_node_that_ends_when_its_data_are_read_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = LossyCluster(tmp_path)

    def ends(_self: LossyApi, host: Any, _names: Any) -> None:
        cluster._ended = [f"{host.name} ended by itself"]
        cluster.down.add(host.name)
        raise ConnectionError

    monkeypatch.setattr(LossyApi, "contents", ends)
    found = {one.kind for one in played(cluster, PUT).failures}
    assert found == {FindingKind.ENDED, FindingKind.SILENT}


@pytest.mark.parametrize(("hurried_s", "kinds"), [(None, []), (0.0, [FindingKind.SILENT])])
def test_a_node_that_runs_has_more_time_to_return_its_data_than_to_agree(tmp_path, monkeypatch, hurried_s, kinds):
    refusals, contents = iter(range(9)), LossyApi.contents

    def slow(self, host, names):
        if next(refusals, None) is not None:
            raise ConnectionError
        return contents(self, host, names)

    monkeypatch.setattr(LossyApi, "contents", slow)
    monkeypatch.setattr(LossyApi, "patience_s", 0.0)
    api = LossyApi(cluster := LossyCluster(tmp_path))
    program = program_of({"steps": [PUT], "objects": [{"colour": "red"}]}, api.requests)
    assert [one.kind for one in ProgramRun(program, Nodes(cluster, api), "p", hurried_s).play().failures] == kinds


def test_a_node_that_never_returns_its_data_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LossyApi, "contents", lambda *_: 1 / 0)
    monkeypatch.setattr(LossyApi, "patience_s", 0.0)
    monkeypatch.setattr(executor, "LONGEST_S", 0.2)
    assert [one.kind for one in played(LossyCluster(tmp_path), PUT).failures] == [FindingKind.SILENT]


@pytest.mark.parametrize("fault", ["wipe", "replace", "upgrade"])
def test_a_node_comes_back_with_an_empty_disk_or_another_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    did: list[str] = []

    class Renewing(LossyCluster):
        def start_fresh(self, node: str, members: Any) -> None:
            did.append(f"wipe {node} {len(members)}")
            self.start(node)

        def program(self, node: str) -> str:
            return "server"

        def upgrade(self, node: str, server: str) -> None:
            did.append(f"upgrade {node} {server}")

    class Changes:
        def __init__(self, _cluster: Any, **_limits: Any) -> None: ...
        def remove(self, node: str) -> None:
            did.append(f"remove {node}")

        def add(self, node: str) -> None:
            did.append(f"add {node}")

    monkeypatch.setattr("raftmon.driver.run.faults.membership.MemberChanges", Changes)
    found = played(Renewing(tmp_path), PUT, {"fault": fault}, GET, other="etcd@3.7.4")
    assert found.failures == []
    assert (
        did == {"wipe": ["wipe n3 3"], "replace": ["remove n1", "add n1"], "upgrade": ["upgrade n1 etcd@3.7.4"]}[fault]
    )


def test_requests_of_a_calm_program_wait_until_all_objects_are_served(tmp_path: Path) -> None:
    class Late(LossyApi):
        looks = 0

        def contents(self, host: Any, names: Any) -> Any:
            self.looks += 1
            if self.looks < 4:
                raise ConnectionError("no leader yet")
            return super().contents(host, names)

    cluster = LossyCluster(tmp_path)
    api = Late(cluster)
    program = program_of({"steps": [PUT, {"fault": "restart-all"}, GET], "objects": [{"colour": "red"}], "calm": True})
    found = ProgramRun(program, Nodes(cluster, api), "p").play()
    asked = next(index for index, line in enumerate(found.trace) if " get " in line)
    assert (found.failures, api.looks > 5, "restart-all" in found.trace[asked - 1]) == ([], True, True)
    assert program_of(program.to_json()) == program


def test_a_response_that_no_state_explains_is_found(tmp_path: Path) -> None:
    found = played(LossyCluster(tmp_path, "forget"), PUT, RESTART, GET)
    assert found.failures[0].kind is FindingKind.RESPONSE
    assert "get {'key': 'a'} returned None; the documentation says 1" in found.failures[0].text
    assert found.failures[0].signature == FailureSignature(FindingKind.RESPONSE, "get None")


def test_a_request_without_a_response_may_have_taken_effect_or_not(tmp_path: Path) -> None:
    for request in (PUT, DELETE):
        cluster = LossyCluster(tmp_path)
        cluster.silent_s = 1
        assert played(cluster, request, GET, RESTART, GET).failures == []


def test_requests_after_one_without_a_response_were_never_sent(tmp_path: Path) -> None:
    class Invents(LossyCluster):
        def change(self, name: str, key: str, value: str | None) -> str | None:
            return super().change(name, key, self.held if value == "1" else value)

    for held, wrong in (("1", []), ("3", [FindingKind.OTHER])):
        cluster = Invents(tmp_path)
        cluster.held, cluster.silent_s = held, 1
        assert [one.kind for one in played(cluster, {**PUT, "times": 3}).failures] == wrong


def test_an_object_that_is_created_again_has_nothing_of_the_old_one(tmp_path: Path) -> None:
    class Remembers(LossyCluster):
        """Removes nothing."""

    cluster = Remembers(tmp_path)
    api = LossyApi(cluster)
    program = program_of({"steps": [PUT, {"request": "recreate"}, PUT], "objects": [{"colour": "red"}]})
    assert ProgramRun(program, Nodes(cluster, api), "p").play().failures == []
    api.create = lambda _client, target: [keys.setdefault(target.name, {}) for keys in cluster.stores.values()]
    api.remove = lambda _client, _target: None
    (wrong,) = (
        ProgramRun(program_of({"steps": [PUT, {"request": "recreate"}]}), Nodes(cluster, api), "q").play().failures
    )
    assert wrong.kind is FindingKind.BACK


@pytest.mark.parametrize(
    ("value", "said"),
    [
        ([], 'a program is an object with "steps"'),
        ({"steps": [{}]}, 'step 1 of the program is {}: give it a "request" or a "fault"'),
        ({"steps": [{"request": "pu"}]}, "step 1 of the program: there is no request 'pu', only put, delete, get"),
        ({"steps": [{"request": "put", "object": 1}]}, "there is no object 1, as the program has 1"),
    ],
)
def test_a_program_that_is_none(value: Any, said: str) -> None:
    with pytest.raises(InputError) as error:
        program_of(value, LossyApi.requests)
    assert said in str(error.value)


def test_a_program_is_read_as_it_was_written() -> None:
    value = {"steps": [PUT, {**GET, "times": 5}, RESTART, {"fault": "kill", "during_s": 0.1}], "copies": 2, "nodes": 5}
    program = program_of(value)
    assert program_of(program.to_json()) == program
    assert list(map(str, program.steps)) == [
        "put key=a size=0",
        "5 x get key=a",
        "restart n2",
        "kill leader, 0.1 s after the next requests began",
    ]


def test_steps_after_the_end_of_a_node_count_as_skipped(tmp_path: Path) -> None:
    assert played(LossyCluster(tmp_path / "right"), PUT, RESTART, PUT).skipped == []
    assert played(LossyCluster(tmp_path / "wrong", "end"), PUT, RESTART, PUT, RESTART).skipped == [2, 3]


def test_nodes_that_are_not_compared_are_each_checked_with_the_model(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(LossyApi, "compared", ())
    other = {"request": "put", "arguments": {"key": "b", "size": 0}}
    (wrong,) = played(LossyCluster(tmp_path, "lag"), PUT, other, RESTART).failures
    assert (wrong.kind, wrong.text[:18]) == (FindingKind.LOST, "on n2, 1 of 2 cell")


def test_a_program_whose_time_is_over_is_checked_without_its_further_steps(tmp_path: Path) -> None:
    cluster = LossyCluster(tmp_path)
    program = program_of({"steps": [PUT, RESTART], "objects": [{"colour": "red"}]})
    found = ProgramRun(program, Nodes(cluster, LossyApi(cluster)), "p").play(steps_s=0.0)
    assert (found.skipped, found.failures, found.judged) == ([0, 1], [], 1)


def test_the_rest_is_restarted_without_the_node_that_is_away(tmp_path: Path) -> None:
    cluster = LossyCluster(tmp_path)
    found = Nodes(cluster, LossyApi(cluster))
    found.cut("n2")
    faults.apply_fault(FaultStep("restart-rest"), found)
    assert (dict(found.stops), found.away, cluster.down) == ({"n1": 1, "n3": 1}, set(), set())


@pytest.mark.parametrize(("error", "kinds", "judged"), [(Overtaken, [], 0), (TimeoutError, [FindingKind.OTHER], 1)])
def test_requests_may_have_a_gap_only_if_the_client_says_so(tmp_path, monkeypatch, error, kinds, judged) -> None:
    def all_but_the_first(self, calls):
        for call in calls[1:]:
            self.ask(*call)
        raise error

    def by_turns(_self, _state, _request, _arguments, number):
        return {"key": "ab"[number % 2], "value": str(number)}

    monkeypatch.setattr(LossyClient, "ask_many", all_but_the_first, raising=False)
    monkeypatch.setattr(LossyApi, "fill", by_turns)
    found = played(LossyCluster(tmp_path), {**PUT, "times": 2})
    assert ([one.kind for one in found.failures], found.judged) == (kinds, judged)


def test_a_wrong_value_is_compared_with_one_that_the_model_allows(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(LossyApi, "contents", lambda _self, _host, names: {one: {"a": ("x", None)} for one in names})
    cluster = LossyCluster(tmp_path)
    cluster.silent_s = 1
    assert played(cluster, PUT).failures[0].text.startswith("a is x, not 1")


@pytest.mark.parametrize("error", [ConnectionError, NotDone])
@pytest.mark.parametrize(
    ("owner", "method"),
    [(LossyClient, "ask"), *((LossyApi, name) for name in ("connect", "create", "remove", "contents", "observe"))],
)
def test_no_error_of_a_declaration_shows_a_secret(tmp_path, monkeypatch, owner, method, error) -> None:
    def refuse(*_):
        raise error("502 for http://root:Zq81-made-up@n1")

    monkeypatch.setenv("RAFTMON_PASSWORD", "Zq81-made-up")
    monkeypatch.setattr(owner, method, refuse)
    monkeypatch.setattr(LossyApi, "finds_s", 0.0)
    monkeypatch.setattr(LossyApi, "patience_s", -1.0)  # the first look decides
    monkeypatch.setattr(executor, "LONGEST_S", 0.0)
    monkeypatch.setattr(objects, "_CREATE_TRIES", 1)
    monkeypatch.setattr(objects, "_TRIES", 1)

    found = played(LossyCluster(tmp_path), PUT, {"request": "recreate"})

    shown = "\n".join([*found.trace, *map(str, found.failures)])
    assert "root:$RAFTMON_PASSWORD@n1" in shown
    assert "Zq81" not in shown
