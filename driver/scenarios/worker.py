"""One attempt of a scenario in a sandbox: the process that ``rounds.play_once`` starts (``campaign/apart.py``)."""

from __future__ import annotations

import contextlib
import importlib
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.registry import with_servers
from raftmon.driver.analysis.results.verdict import explain_run
from raftmon.driver.run.cluster.cluster import Cluster, ClusterOptions
from raftmon.driver.run.finish import tidy
from raftmon.driver.scenarios.loader import AttemptOutcome, load_scenario, scenarios
from raftmon.driver.scenarios.scenario import CouldNotSetUp
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.driver.trials.worker_process import worker_for_each
from raftmon.setup.binaries.servers import ServerMissing
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.user_code import place_in_user_code, with_place


def played(play: Callable[[Stage], str | None], stage: Stage) -> dict[str, Any]:
    """Run the scenario, and return ``outcome`` and ``sentence``. An exception fails only this attempt.

    ``mistake`` is whether a user's file raised it, and ``missing`` a server that has to be installed first.
    """
    try:
        sentence = play(stage)
    except Exception as error:
        missing = {"missing": error.spec} if isinstance(error, ServerMissing) else {}
        # AssertionError: what the fixtures' waits raise
        if missing or (isinstance(error, CouldNotSetUp | AssertionError) and str(error)):
            return {"outcome": AttemptOutcome.NOT_SET_UP, "sentence": str(error), "mistake": False, **missing}
        mistake = place_in_user_code(error) is not None
        return {"outcome": AttemptOutcome.NOT_SET_UP, "sentence": with_place(error), "mistake": mistake}
    outcome = AttemptOutcome.SHOWN if sentence else AttemptOutcome.NOT_SHOWN
    return {"outcome": outcome, "sentence": str(sentence) if sentence else None, "mistake": False}


def attempt(order: Mapping[str, Any]) -> dict[str, Any]:
    """Play a scenario once. Must be called inside the sandbox.

    ``order`` has ``where`` the scenario is loaded from, the ``version`` of its server, the ``seed``, the ``store``,
    whether this is the ``control``, how long the nodes may take to start (``start_s``), what the attempts of one call
    of ``raftmon reproduce`` have in common (``call``), and when the process began (``began_s``, UNIX time). The result
    has ``outcome``, ``sentence``, ``mistake``, ``seconds``, ``run``, ``blame``, ``began_s`` and ``ended_s``.
    """
    loaded = load_scenario(order["where"])
    scenario, server, seed, control = loaded.scenario, order["version"], order["seed"], order["control"]
    options = {**scenario.options, **(scenario.control_options if control else {})}
    folder = RunFolder.create(Path(order["store"]), f"reproduce-{scenario.name}")
    config = {name: getattr(scenario, name) for name in ("workload", "system", "nodes")}
    what = {"scenario": scenario.name, "where": loaded.where, "server": server, "control": control}
    folder.save(CONFIG, {"config": {**config, "server": server, "seed": seed}, **what, "call": order["call"]})
    began = time.monotonic()
    adapter_options, servers = with_servers(scenario.system, loaded.server(server), options)
    cluster_options = ClusterOptions(
        seed=seed,
        disks=scenario.disks,
        client_traffic=scenario.client_traffic,
        system=scenario.system,
        system_options=adapter_options,
        servers=servers,
        scripts=scenario.rules,
        rule_options=scenario.rule_options,
        codecs=scenario.codecs,
        start_timeout_s=order["start_s"],
        leader=scenario.leader,
    )
    try:
        with (
            Cluster.star(folder, cluster_options, scenario.nodes, scenario.client_hosts, scenario.spares) as cluster,
            contextlib.closing(Stage(scenario, cluster, seed, loaded.folder, on_control=control)) as stage,
        ):
            found = played(loaded.play, stage)
    except InputError:
        folder.remove()
        raise
    except RaftmonError as error:
        found = {"outcome": AttemptOutcome.NOT_SET_UP, "sentence": str(error), "mistake": False}
    result: dict[str, Any] = {**found, "seconds": round(time.monotonic() - began, 2), "run": str(folder.path)}
    explanations: list[dict[str, Any]] = []
    if found["outcome"] == AttemptOutcome.SHOWN:
        with contextlib.suppress(RaftmonError):  # its anomalies may be neither in the history nor on the wire
            explanations = [one.to_json() for one in explain_run(folder)]
    result |= {"blame": [one["blame"] for one in explanations], "began_s": order["began_s"], "ended_s": time.time()}
    what = {"name": scenario.name, "title": scenario.title, "needs": scenario.needs, "sources": list(scenario.sources)}
    folder.save(RESULTS, {"valid": "unknown", "scenario": {**what, **result}, "explanations": explanations})
    tidy(folder, valid=found["outcome"] == AttemptOutcome.NOT_SHOWN, keep=False)  # 370 MB of etcd's, most of it zeros
    folder.hand_over()
    return result


if __name__ == "__main__":
    for needed in ("structlog", "raftmon.setup.network.namespaces"):  # by every attempt: imported once for all
        importlib.import_module(needed)
    scenarios()
    raise SystemExit(worker_for_each(attempt))
