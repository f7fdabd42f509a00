"""A search goes on with another cluster where one is of no use any more."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages import worker
from raftmon.driver.tools.search.messages.lanes import DaskLanes, LocalLanes
from raftmon.driver.tools.search.messages.records import ClusterRequest, ClusterResult, FoundSchedule, StopSignal
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.worker import WorkerSite
from raftmon.setup.errors import RaftmonError

ETCD = Subject("etcd")


def finding(schedules: int) -> FoundSchedule:
    return FoundSchedule("stale", [], [], length=0, schedules=schedules, seconds=1.0, again=9, of=10)


def result(schedules: int, seconds: float, stopped: str | None, *found: FoundSchedule) -> ClusterResult:
    return ClusterResult(schedules, 10 * schedules, seconds, found=list(found), stopped=stopped)


def pool_of(search: Callable[[ClusterRequest], ClusterResult], size: int) -> WorkerPool:
    fake = SimpleNamespace(
        execute=lambda request, _say: search(request), reusable=True, kill=lambda: None, close=lambda: None
    )
    return WorkerPool(lambda _site: fake, size, Path())


def search_locally(search, folder: Path, lanes: int = 1, say=lambda _text: None) -> ClusterResult:
    request = ClusterRequest(ETCD, seed=3, seconds=60.0, stop=StopSignal(folder / "stop"))
    return LocalLanes(pool_of(search, lanes), request, say).run()


@pytest.mark.parametrize(
    ("clusters", "played", "found_in", "stopped"),
    [
        ([(30, 60.0, None)], 30, [], None),
        ([(5, 20.0, "n1 is gone"), (7, 40.0, None, 7)], 12, [12], None),
        ([(5, 20.0, "n1 is gone"), (0, 0.0, "n2 is gone")], 5, [], "n2 is gone"),
        ([(5, 20.0, "n1 is gone", 5)], 5, [5], "n1 is gone"),
    ],
)
def test_the_time_is_used(clusters, played: int, found_in: list[int], stopped: str | None, tmp_path: Path) -> None:
    requests = []

    def search(request: ClusterRequest) -> ClusterResult:
        schedules, seconds, reason, *failed = clusters[len(requests)]
        requests.append(request)
        return result(schedules, seconds, reason, *(finding(request.earlier_schedules + number) for number in failed))

    total = search_locally(search, tmp_path)
    assert len(requests) == len(clusters)
    assert [request.seed for request in requests] == list(range(3, 3 + len(clusters)))
    assert (total.schedules, [found.schedules for found in total.found]) == (played, found_in)
    assert total.stopped == stopped


@pytest.mark.parametrize(("stopped", "broke"), [(None, False), ("n1 is gone", False), (None, True)])
def test_a_cluster_that_is_of_no_use_any_more_or_broke_a_rule_is_kept(
    stopped: str | None, broke: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Sandbox:
        def __init__(self, _serve: object, log: Path) -> None:
            self.nodes = log.parent / "nodes"

        def close(self) -> None:
            (self.nodes / "n1.log").write_text("its last word")

        def execute(self, _request: ClusterRequest, say: Callable[[str], None]) -> ClusterResult:
            say("three nodes")
            return ClusterResult(stopped=stopped, broke_rule=broke)

    said: list[str] = []
    monkeypatch.setattr(worker, "SandboxWorker", Sandbox)
    monkeypatch.setattr(worker, "make_spec", lambda _subject, _seed: ClusterSpec.star(3, monitored=False))
    worker.MessageWorker("search", WorkerSite(tmp_path)).execute(ClusterRequest(ETCD, 3), said.append)
    logs = [(tmp_path / file).read_text() for file in sorted(tmp_path.glob("search/2*/nodes/n1.log"))]
    assert logs == (["its last word"] if stopped or broke else [])
    assert len(said) == 1 + len(logs)


def test_the_log_of_a_crashed_node_is_named_and_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def crash(_worker: object, _request: object, _options: object, folder: RunFolder, _say: object) -> ClusterResult:
        (folder.path / "nodes" / "n1.log").write_text("panic")
        death = {"node": "n1", "exit_code": 2, "last_word": "panic", "log": "n1.log"}
        folder.events.write_text(json.dumps({"event": "node died", "time_ns": 1, **death}) + "\n")
        return ClusterResult()

    said: list[str] = []
    monkeypatch.setattr(worker.MessageWorker, "_execute_in_sandbox", crash)
    monkeypatch.setattr(worker, "make_spec", lambda _subject, _seed: ClusterSpec.star(3, monitored=False))
    worker.MessageWorker("search", WorkerSite(tmp_path)).execute(ClusterRequest(ETCD, 3), said.append)
    (log,) = tmp_path.glob("search/2*/nodes/n1.log")
    assert f"crash: n1 ended with exit code 2: panic (log: {log})" in said


def test_clusters_side_by_side_have_seeds_of_their_own_and_one_may_fail(tmp_path: Path) -> None:
    clusters: dict[int, Any] = {3: result(5, 20.0, None), 4: result(7, 19.0, None, finding(7))}
    ends = []

    def search(request: ClusterRequest) -> ClusterResult:
        ends.append(request.stop)
        if request.seed == 5:
            raise RaftmonError("no room")
        return clusters[request.seed]

    said: list[str] = []
    searched = search_locally(search, tmp_path, 3, said.append)
    assert (searched.schedules, searched.seconds, searched.stopped) == (12, 20.0, "no room")
    assert searched.found == [finding(7)]
    assert said == ["seed 5: no room"]
    assert len(set(ends)) == 1


def fail(_request: ClusterRequest) -> ClusterResult:
    raise RaftmonError("no room")


def test_clusters_side_by_side_that_all_fail_are_an_error(tmp_path: Path) -> None:
    with pytest.raises(RaftmonError, match="no room"):
        search_locally(fail, tmp_path, 2)


def test_turns_on_dask_continue_after_an_error_until_a_finding(tmp_path: Path) -> None:
    requests = []

    def search(request: ClusterRequest) -> ClusterResult:
        requests.append((request.seed, request.seconds, request.corpus))
        if request.seed == 4:
            return fail(request)
        return result(5, 60.0, None, *[finding(5)][: request.seed == 5])

    request = ClusterRequest(ETCD, seed=3, seconds=3600.0, corpus=tmp_path)
    total = DaskLanes(pool_of(search, 1), request, print, count_hosts=lambda: 1).run()
    assert requests == [(3, 60.0, None), (4, 60.0, None), (5, 60.0, None)]
    assert (total.schedules, total.found, total.stopped) == (10, [finding(5)], "seed 4: RaftmonError: no room")


def test_turns_on_dask_that_all_fail_are_an_error() -> None:
    with pytest.raises(RaftmonError, match="no room"):
        DaskLanes(pool_of(fail, 1), ClusterRequest(ETCD, 3, 3600.0), print, count_hosts=lambda: 2).run()
