"""Starts the cluster of one test from the plugin's options."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of, with_defaults
from raftmon.adapters.registry import system, with_server
from raftmon.driver.analysis.results.results import FinalReads, RunFacts
from raftmon.driver.checkers.base import Valid
from raftmon.driver.quantities import duration_s
from raftmon.driver.run.cluster.cluster import Cluster, ClusterOptions
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.steering.network import FOLLOW_STREAMS, why_not_steerable
from raftmon.monitor.control.possible_rules import check_rules
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.monitor.rules.scripts import script_code
from raftmon.setup.disks import disk
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.limits import START_S, check_start_timeout
from raftmon.setup.topology import Topology

_KNOWN = (
    "system",
    "server",
    "nodes",
    "client_hosts",
    "rules",
    "rule_option",
    "seed",
    "store",
    "start_timeout",
    "rule",
    "transparent",
    "server_flags",
    "shared",
    "disks",
    "spares",
    "codecs",
    "unless",
    "judge",
    "steered",
)


@functools.cache  # an unavailable server is requested only once, not by every test
def fetch_server(name: str, server: str | None) -> str:
    """Install the server for a test. Return why that is impossible, or an empty string."""
    try:
        with_server(name, server, {})
    except RaftmonError as error:
        return str(error)
    return ""


def keep_failed(folder: RunFolder, test: str, final_reads: FinalReads) -> None:
    """Complete the run of a failed test, so that it has results and a report like any other.

    It is *invalid* if a checker finds an anomaly, otherwise *unknown*.
    """
    from raftmon.driver.analysis.report.report import write_report
    from raftmon.driver.analysis.results.verdict import judge_run
    from raftmon.driver.checkers.availability.checker import Availability
    from raftmon.driver.run.finish import tidy

    failed = f"the test {test} failed"
    results: dict[str, Any] = {"valid": Valid.UNKNOWN.value, "sentences": [failed]}
    with suppress(RaftmonError):  # a test without recorded clients has no history
        judged = judge_run(folder, RunFacts(final_reads=final_reads))
        valid = Valid.NO if judged.valid is Valid.NO else Valid.UNKNOWN
        # it compares times with and without faults, and a test's own faults are not recorded as such
        without = judged.checkers.pop(Availability().name)["sentence"]
        sentences = [one for one in judged.sentences if one != without]
        results = replace(judged, valid=valid, sentences=sentences, reasons=[*judged.reasons, failed]).to_json()
    folder.save(RESULTS, results)
    with suppress(RaftmonError):
        write_report(folder.path)
    tidy(folder, valid=False, keep=True)
    folder.hand_over()


@contextmanager
def start_cluster(options: Mapping[str, Any], test: str) -> Iterator[Cluster]:
    """Yield a running cluster for the length of the block. Its folder is ``store/test-<test>``.

    ``options`` are the plugin's options. Any other name is passed to the adapter. Raises InputError.
    """
    if not isinstance(options["nodes"], int):
        raise InputError(f"the cluster of {test} has {options['nodes']!r} nodes: give a number")
    start_s = duration_s(str(options.get("start_timeout", START_S)), "--start-timeout")
    check_start_timeout(start_s)
    adapter_options = {name: value for name, value in options.items() if name not in _KNOWN}
    adapter_options = with_server(options["system"], options.get("server"), adapter_options)
    if flags := options.get("server_flags"):
        adapter_options["server_flags"] = list(flags)
    adapter = system(options["system"], adapter_options)
    if options.get("steered"):
        if reason := why_not_steerable(spoken_codec(adapter, options.get("codecs", ()))):
            not_applicable(reason)
        adapter_options = with_defaults(adapter_options, traits_of(adapter).options)
        adapter = system(options["system"], adapter_options)
        options = {**options, "rule": (FOLLOW_STREAMS, *options.get("rule", ()))}
    if (unless := options.get("unless")) and (reason := unless(adapter)):
        not_applicable(reason)
    if options.get("disks") and (reason := disk.why_not()):
        not_applicable(reason)
    codecs = tuple(options.get("codecs", ()))
    scripts = tuple(os.path.abspath(path) for path in options["rules"])
    for script in scripts:
        script_code(script)
    rule_options = tuple(options.get("rule_option", ()))
    parse_rule_options(rule_options, scripts)
    transparent = bool(options.get("transparent", False)) or hooks(adapter).transparent
    topology = Topology.star(options["nodes"], options["client_hosts"], transparent=transparent)
    topology = topology.with_spares(options.get("spares", 0))
    if rules := tuple(options.get("rule", ())):
        check_rules(rules, topology, spoken_codec(adapter, codecs))
    name = "test-" + re.sub(r"[^\w.-]+", "-", test).strip("-")
    folder = RunFolder.create(Path(options["store"]).absolute(), name)  # nodes run in their own folders
    config: dict[str, Any] = {"workload": "register", **{k: options[k] for k in ("system", "nodes", "seed")}}
    if server := adapter_options.get("server"):
        config["server"] = str(server)
    folder.save(CONFIG, {"config": config, "promises": dict(hooks(adapter).promises)})
    cluster_options = ClusterOptions(
        seed=str(options["seed"]),
        rules=rules,
        scripts=scripts,
        rule_options=rule_options,
        codecs=codecs,
        disks=bool(options.get("disks")),
        system=options["system"],
        system_options=adapter_options,
        start_timeout_s=start_s,
    )
    with Cluster(topology, adapter, folder, cluster_options) as cluster:
        yield cluster
    folder.hand_over()
