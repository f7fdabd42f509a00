"""Translates the plugin's options into the spec of a test's cluster, and creates its run."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks, record_options
from raftmon.adapters.raft_traits import traits_of, with_defaults
from raftmon.adapters.registry import has_registers, system, with_server
from raftmon.driver.quantities import duration_s, read_max_outage
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.run import Run
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.storage.system_title import list_settings
from raftmon.driver.testing.fixtures.observed_cluster import ObservedCluster
from raftmon.driver.testing.fixtures.steerable import FOLLOW_STREAMS, why_not_steerable
from raftmon.driver.testing.outcomes import NoFuse, not_applicable
from raftmon.monitor.control.possible_rules import check_rules
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.monitor.rules.scripts import script_code
from raftmon.setup.disks import disk
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.registry import whole_path
from raftmon.setup.process.limits import START_S, check_start_timeout
from raftmon.setup.util.secret_variables import hide_value

_PLUGIN_OPTIONS = (
    "system",
    "server",
    "nodes",
    "client_hosts",
    "rules",
    "rule_option",
    "seed",
    "store",
    "start_timeout",
    "test_timeout",
    "max_outage",
    "rule",
    "transparent",
    "server_flags",
    "shared",
    "disks",
    "spares",
    "codecs",
    "unless",
    "judge",
    "attempts",
    "configure",
    "steered",
    "frozen",
    "thorough",
    "needs_registers",
)
IF_POSSIBLE = "if possible"
"""A value of the option ``disks``: a directed test that can also find a bug by a kill starts even without FUSE."""
_LONGEST_NAME = 100


@functools.cache  # an unavailable server is requested only once, not by every test
def fetch_server(name: str, server: str | None) -> str:
    """Install the server for a test. Return why that is impossible, or an empty string."""
    try:
        with_server(name, server, {})
    except RaftmonError as error:
        return str(error)
    return ""


def choose_adapter(options: Mapping[str, Any]) -> tuple[Adapter, dict[str, Any]]:
    """Return the adapter for the plugin's options, and its own options. Raises InputError."""
    adapter_options = {name: value for name, value in options.items() if name not in _PLUGIN_OPTIONS}
    adapter_options = with_server(options["system"], options.get("server"), adapter_options)
    if flags := options.get("server_flags"):
        adapter_options["server_flags"] = list(flags)
    adapter = system(options["system"], adapter_options)
    if options.get("steered"):
        adapter_options = with_defaults(adapter_options, traits_of(adapter).options)
        adapter = system(options["system"], adapter_options)
    if configure := options.get("configure"):
        adapter_options = configure(adapter, adapter_options)
        adapter = system(options["system"], adapter_options)
    return adapter, adapter_options


def plan_cluster(options: Mapping[str, Any]) -> tuple[ClusterSpec, Adapter]:
    """Check the plugin's options, and return the spec with its adapter, which gets any other name.

    Raises InputError.
    """
    start_s = duration_s(str(options.get("start_timeout", START_S)), "--start-timeout")
    check_start_timeout(start_s)

    if options.get("frozen") and not options.get("steered"):
        raise InputError("frozen=True is a mode of the fixture raft: give the test the parameter raft")
    adapter, adapter_options = choose_adapter(options)
    if options.get("steered"):
        if reason := why_not_steerable(spoken_codec(adapter, options.get("codecs", ()))):
            not_applicable(reason)
        options = {**options, "rule": (FOLLOW_STREAMS, *options.get("rule", ()))}

    scripts = tuple(os.path.abspath(path) for path in options["rules"])
    for script in scripts:
        script_code(script)
    rule_options = hide_value(tuple(options.get("rule_option", ())))
    parse_rule_options(rule_options, scripts)

    rules = tuple(options.get("rule", ()))
    codecs = tuple(map(whole_path, options.get("codecs", ())))
    spec = ClusterSpec.star(
        nodes=options["nodes"](adapter) if callable(options["nodes"]) else options["nodes"],
        client_hosts=options["client_hosts"],
        spares=options.get("spares", 0),
        transparent=bool(options.get("transparent")),
        adapter=adapter,
        seed=str(options["seed"]),
        rules=rules,
        scripts=scripts,
        rule_options=rule_options,
        codecs=codecs,
        disks=not disk.why_not() if options.get("disks") == IF_POSSIBLE else bool(options.get("disks")),
        system=options["system"],
        system_options=record_options(adapter, adapter_options),
        start_timeout_s=start_s,
    )

    codec = spoken_codec(adapter, codecs)
    if rules:
        check_rules(rules, spec.topology, codec, tls=hooks(adapter).peers_use_tls)
    return spec, adapter


def create_run(options: Mapping[str, Any], test: str, script: str = "test", folder: RunFolder | None = None) -> Run:
    """Return a run that is not started yet. Unless it is given one, it gets a new folder in ``store/SCRIPT-TEST``.

    Raises InputError, and NoFuse. Ends the test as not applicable if the option ``unless`` rules it out.
    """
    spec, adapter = plan_cluster(options)
    settings = {"max_outage_s": read_max_outage(options.get("max_outage"))}
    if options.get("needs_registers") and not has_registers(options["system"]):
        not_applicable("the system has no keys to read and write")
    if (unless := options.get("unless")) and (reason := unless(adapter)):
        not_applicable(reason)
    if spec.disks and (reason := disk.why_not()):
        raise NoFuse("the nodes got no simulated disks", reason)

    name = re.sub(r"[^\w.-]+", "-", f"{script}-{test}")[:_LONGEST_NAME].strip("-")
    folder = folder or RunFolder.create(Path(options["store"]).absolute(), name)  # nodes run in their own folders

    # The adapter has further options, which raftmon has added in order to steer the cluster.
    given = {name: value for name, value in spec.system_options.items() if name in options and name != "server_flags"}
    about = {
        "shown_settings": tuple(list_settings(given, options.get("server_flags") or ())),
        "thorough": bool(options.get("thorough")),
    }
    return Run.create(spec, folder, settings=settings, about=about, cluster_class=ObservedCluster, adapter=adapter)
