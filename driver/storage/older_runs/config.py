"""The ``config.json`` of earlier releases, and the scenarios that they saved."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from raftmon.driver.storage.run_folder import RESULTS, RunFolder, json_object
from raftmon.setup.util.events import NodeKilled, RuleSignalled
from raftmon.setup.util.mechanisms import Peers
from raftmon.setup.util.run_log import RunLog
from raftmon.setup.util.secret_variables import name_program

_RELEASE_WITH_LOUD_RULES = re.compile(r"0\.|1\.[012]\.")
_IMPLIED_PARAMETERS: dict[str, dict[str, Any]] = {
    "lease": {"leases": 1},
    "lock": {"long": 0.0},
    "set": {"at_once": 1},
    "watch": {"slow": 0.0},
}
"""Workload -> what a parameter was before it could be set, if that is not its default."""


def upgrade_config(content: Mapping[str, Any], folder: RunFolder, read_log: Callable[[], RunLog]) -> dict[str, Any]:
    """Return the content of a ``config.json`` of format 1 or 2 with the fields of today's."""
    config = dict(content)
    stored = config.get("config")
    if not isinstance(stored, dict):
        return config

    settings = upgrade_settings(stored)
    if "server" not in settings and config.get("server"):  # an experiment
        settings["server"] = config["server"]
    if "peers" not in settings:
        settings["peers"] = _infer_peers(config.get("raftmon_version"), read_log)
    if isinstance(parameters := config.get("workload"), dict):
        config["workload"] = _IMPLIED_PARAMETERS.get(str(settings.get("workload")), {}) | parameters

    is_steered = "faults" not in settings and not settings.get("attached")
    if is_steered and "options" not in settings:
        settings["options"] = _read_options_of_clients(folder)
        config.setdefault("settings", [])  # among those options are raftmon's own
    name = folder.path.parent.name
    is_test = is_steered and "scenario" not in config and (name.startswith("test-") or "thorough" in config)
    if is_test and "test" not in config:
        config["test"] = {"title": _read_title(folder) or name.removeprefix("test-")}
    return config | {"config": settings}


def upgrade_settings(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a run's settings. An attached monitor had null for what it lacked, and rules as it got them."""
    if not stored.get("attached"):
        return dict(stored)
    settings = {name: value for name, value in stored.items() if value is not None}
    return settings | {"rules": [str(rule) for rule in settings.get("rules", ())]}


def _infer_peers(release: object, read_log: Callable[[], RunLog]) -> Peers:
    """Return the kind of kill. Kills were silent, except those of the rules of the first releases."""
    if not _RELEASE_WITH_LOUD_RULES.match(str(release or "0.")):
        return "silence"
    causes = [type(downtime.cause) for downtime in read_log().downtimes]
    return "resets" if RuleSignalled in causes and NodeKilled not in causes else "silence"


def _read_options_of_clients(folder: RunFolder) -> dict[str, Any]:
    """Return the system's options, which a test recorded only for its clients."""
    options: dict[str, Any] = {}
    for path in sorted(folder.path.glob("clients/*.json")):
        match json_object(path):
            case {"plan": {"options": dict(of_host)}}:
                options |= of_host
    return options


def _read_title(folder: RunFolder) -> str:
    match folder.read(RESULTS):
        case {"test": {"title": str(title)}}:
            return title
    return ""


def cut_program_quotes(text: str) -> str:
    """Return a sentence without a program's arguments, and without its last output, which may repeat them."""
    if text.startswith("started: "):
        return f"started: {name_program(text.removeprefix('started: '))}"
    return text.partition(" (last output: ")[0]
