"""Runs searches in separate processes and sandboxes, also in parallel or on Dask's workers."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, Future, ThreadPoolExecutor, wait
from dataclasses import asdict
from pathlib import Path
from typing import Any

from raftmon.driver.run.cluster.tmpfs import nodes_in_memory
from raftmon.driver.search.incidents import NOT_RECOVERED, Incident, drop_repeats, read_broken_rules
from raftmon.driver.search.messages.search import Enough, Searched
from raftmon.driver.search.messages.systems import Subject
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.pools import DaskWorkers, worker_folder
from raftmon.driver.trials.repeats import shows_again
from raftmon.driver.trials.worker_process import Apart
from raftmon.setup.errors import RaftmonError, is_full
from raftmon.setup.util.temporary_folder import temporary_folder

_SUMS = ("schedules", "steps", "reset_s", "orders", "new")
_TURN_S = 60.0
"""How long a Dask worker searches before it returns its findings."""
INTERRUPTED = "it was interrupted"
_LOOK_S = 0.1
_FAILURES = 3  # failed tasks that are tolerated


def search_beside(
    order: Mapping[str, Any], store: Path, name: str, say: Callable[[str], None], clusters: int
) -> dict[str, Any]:
    """Run ``search_on`` on ``clusters`` clusters in parallel, each with its own seed, and combine the results.

    All end as soon as one has a repeatable finding. Ctrl-C also ends them, and the results so far are returned. A
    cluster that fails is reported, and the others continue. If all fail, the first error is raised.
    """
    failures: list[Exception] = []

    def search(number: int) -> dict[str, Any] | None:
        seed = order["seed"] + number
        mine = {**order, "seed": seed, "enough": str(enough.file)}
        whose = f"seed {seed}: " if clusters > 1 else ""
        try:
            return search_on(mine, store, name, lambda text: say(f"{whose}{text}"), clusters)
        except (RaftmonError, OSError) as error:
            if not isinstance(error, RaftmonError) and not is_full(error):
                raise
            if clusters > 1:
                say(f"{whose}{error}")
            failures.append(error)
            return None

    with temporary_folder("raftmon-search-") as folder, ThreadPoolExecutor(clusters) as threads:
        enough = Enough(Path(folder) / "enough")
        searches: list[Future[dict[str, Any] | None]] = []
        interrupted = None
        try:
            for number in range(clusters):
                searches.append(threads.submit(search, number))
            wait(searches, return_when=FIRST_EXCEPTION)
        except KeyboardInterrupt:
            interrupted = INTERRUPTED
            say("ending with what there is")
        enough.say(at_once=interrupted is not None)
        results = [result for one in searches if (result := one.result()) is not None]
    if not results:
        raise failures[0] if failures else KeyboardInterrupt
    joined = _joined(results)
    return {
        **joined,
        "seconds": max(one["seconds"] for one in results),
        "stopped": interrupted or joined["stopped"] or _first(failures),
    }


def _joined(results: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the sums and findings of several searches, without ``seconds``."""
    sums = {what: sum(one[what] for one in results) for what in _SUMS}
    stopped = [one["stopped"] for one in results if one["stopped"] is not None]
    return {
        **sums,
        "found": [finding for one in results for finding in one["found"]],
        "incidents": drop_repeats(incident for result in results for incident in result.get("incidents", ())),
        "stopped": _first(stopped),
    }


def _repeatable(result: Mapping[str, Any]) -> bool:
    return any(shows_again(one["again"], one["of"]) for one in result["found"])


def _first(reasons: Sequence[object]) -> str | None:
    return str(reasons[0]) if reasons else None


def searched_far_away(subject: Subject, order: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Run ``search_on`` on this Dask worker, in a folder that is removed with the worker."""
    with worker_folder("search") as folder:
        result = search_on({**order, **subject.order()}, folder, name, lambda _text: None)
    return {**result, "incidents": [{**incident, "run": None} for incident in result["incidents"]]}


def search_far(
    subject: Subject, order: Mapping[str, Any], name: str, say: Callable[[str], None], pool: DaskWorkers
) -> dict[str, Any]:
    """Run ``search_on`` on every worker of ``pool``, a minute at a time. Workers do not share a corpus."""
    began = time.monotonic()
    results: list[dict[str, Any]] = []
    failures: list[str] = []

    def turns() -> Iterator[tuple[int, tuple[Any, ...]]]:
        for seed in itertools.count(order["seed"]):
            left_s = order["seconds"] - (time.monotonic() - began)
            if left_s <= 0 or len(failures) > _FAILURES:
                return
            mine = {**order, "corpus": None, "seed": seed, "seconds": min(_TURN_S, left_s)}
            yield seed, (subject, mine, name)

    for seed, future in pool.stream(searched_far_away, turns()):
        if (error := future.exception()) is not None:
            failures.append(f"seed {seed}: {type(error).__name__}: {error}")
            say(failures[-1])
            continue
        results.append(future.result())
        say(f"seed {seed}: {results[-1]['schedules']} schedules")
        if _repeatable(results[-1]):
            break
    if not results:
        raise RaftmonError(failures[0] if failures else "the time was over before a worker began to search")
    joined = _joined(results)
    return {**joined, "seconds": round(time.monotonic() - began, 1), "stopped": joined["stopped"] or _first(failures)}


def search_on(
    order: Mapping[str, Any], store: Path, name: str, say: Callable[[str], None], stride: int = 1
) -> dict[str, Any]:
    """Call ``search_apart`` until the time is over or there is a repeatable finding, and combine the results.

    If a cluster ends early, a new one continues with a seed that is higher by ``stride``. The search stops if a new
    cluster runs no schedule at all.
    """
    enough, seed, left_s = Enough.of(order), order["seed"], order["seconds"]
    results: list[dict[str, Any]] = []
    while True:
        try:
            result = search_apart({**order, "seed": seed, "seconds": left_s}, store, name, say)
        except (RaftmonError, OSError) as error:  # what the earlier clusters showed must not be lost
            if not results or not (isinstance(error, RaftmonError) or is_full(error)):
                raise
            results[-1]["stopped"] = str(error)
            break
        before = sum(one["schedules"] for one in results)
        result["found"] = [{**one, "seed": seed, "schedules": one["schedules"] + before} for one in result["found"]]
        results.append(result)
        left_s -= result["seconds"]
        hopeless = len(results) > 1 and not result["schedules"]
        if result["stopped"] is None or left_s <= 0 or hopeless or enough.found or _repeatable(result):
            break
        seed += stride
        say(f"{result['stopped']}: going on with another cluster, seed {seed}")
    seconds = sum(one["seconds"] for one in results)
    return {**_joined(results), "seconds": seconds, "stopped": results[-1]["stopped"]}


def _end_if_enough(process: Apart, enough: Enough, started: threading.Event) -> None:
    """Kill the process if another search has a finding before this cluster has started, which takes seconds."""
    while not started.wait(_LOOK_S):
        if enough.found:
            process.kill()
            return


def search_apart(order: Mapping[str, Any], store: Path, name: str, say: Callable[[str], None]) -> dict[str, Any]:
    """Run an order in the process ``arena``, and return its result.

    The run's folder is removed if all went well. It is kept if a rule of Raft was broken or the cluster could not be
    used any more. It then has the messages, the nodes' logs and the last schedule (``steps.json``), and the
    result's ``incidents`` describe what happened.
    """
    enough, started = Enough.of(order), threading.Event()

    def heard(text: str) -> None:
        started.set()
        say(text)

    folder = RunFolder.create(store, name)
    folder.save("order.json", dict(order))
    with nodes_in_memory(folder, keep=True):
        with Apart("raftmon.driver.search.messages.worker", folder.path / "search.log", hears_ctrl_c=False) as process:
            threading.Thread(target=_end_if_enough, args=(process, enough, started), daemon=True).start()
            try:
                result = process.ask({**order, "folder": str(folder.path)}, say=heard)
            except RaftmonError as error:
                if enough.found and not started.is_set():
                    result = asdict(Searched())
                elif "steps" not in order and read_broken_rules(folder.path):
                    result = asdict(Searched(stopped=str(error)))
                else:
                    raise
            finally:
                started.set()

        incidents = read_broken_rules(folder.path)
        if result.get("stopped") is not None:
            incidents.append(Incident(kind=NOT_RECOVERED, rule="", sentence=result["stopped"], run=str(folder.path)))
        if not incidents and not result.get("broke"):
            folder.remove()
        else:
            say(f"what its nodes did is kept in {folder.path}")
    return {**result, "incidents": incidents}
