"""Writes the config.json of a new run. A verdict is made from the folder alone, so every run stores all of this."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks, record_options
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.config import Config, StoredSettings, save_config
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.secret_variables import hide_value


def write_config(
    folder: RunFolder, spec: ClusterSpec, adapter: Adapter, settings: Mapping[str, Any], about: Mapping[str, Any]
) -> None:
    """Write a cluster's settings and hosts, what its adapter declares, and the clocks.

    The caller adds what only it knows: further ``settings``, such as those of a planned load, and further fields of
    ``Config`` ``about`` the run, such as its scenario. Both take precedence.
    """
    declared, traits = hooks(adapter), traits_of(adapter)
    fields: dict[str, Any] = {
        "settings": StoredSettings(**_list_settings(spec, adapter) | dict(settings)),
        "nodes": {node.name: (node.address, node.presented) for node in spec.topology.nodes},
        "client_hosts": {host.name: host.address for host in spec.topology.clients},
        "monotonic_ns": time.monotonic_ns(),
        "wall_ns": time.time_ns(),
        "utc_offset_s": time.localtime().tm_gmtoff,  # many servers log their local time
        "promises": dict(declared.promises),
        "survives": tuple(declared.survives),
        "needs_majority": declared.needs_majority,
        "most_voters": declared.most_voters,
        "peers_talk": declared.peers_talk,
        "election_timeout_s": traits.election_timeout_s[1],
        "reads": traits.reads,
    }
    save_config(folder, Config(**fields | dict(about)))


def _list_settings(spec: ClusterSpec, adapter: Adapter) -> dict[str, Any]:
    """Return a spec as the options of ``raftmon run``, without secrets."""
    options = record_options(adapter, spec.system_options)
    server = options.pop("server", None)
    server_flags = options.pop("server_flags", ())
    return {
        "system": spec.system,
        "server": hide_value(str(server)) if server else None,
        "server_flags": tuple(server_flags),
        "servers": dict(spec.servers),
        "options": options,
        "nodes": len(spec.topology.nodes),
        "client_hosts": len(spec.topology.clients),
        "spares": len(spec.topology.spares),
        "transparent": spec.topology.transparent,
        "seed": spec.seed,
        "disks": spec.disks,
        "leader": spec.leader,
        "peers": spec.peers,
        "start_timeout_s": spec.start_timeout_s,
        "monitored": spec.monitored,
        "record": spec.record,
        "strict": spec.strict,
        "codecs": spec.codecs,
        "rules": spec.rules[len(spec.setup_rules) :],
        "scripts": spec.scripts,
        "rule_options": spec.rule_options,
    }
