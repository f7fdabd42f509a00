"""The ``config.json`` of earlier releases, and the scenarios that they saved."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from raftmon.setup.util.events import NodeKilled, RuleSignalled
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers, check_peers
from raftmon.setup.util.run_log import RunLog
from raftmon.setup.util.secret_variables import name_program

FORMER_COMPARED_FAULTS = {"leader-recovery": "leader-recovery(peers=resets)"}
"""The faults of ``raftmon compare`` that its earlier ledgers and runs spell differently."""
_SAVED_SCENARIO = re.compile(r"Shrunk from |Found by raftmon |Written by raftmon step")
_RELEASE_WITH_LOUD_RULES = re.compile(r"0\.|1\.[012]\.")


def read_peers(stored: Mapping[str, Any]) -> Peers:
    """Return ``peers`` of a run's configuration or a sweep's matrix. Before it was recorded, kills were silent."""
    return check_peers("the stored configuration", stored.get("peers", "silence"))


def upgrade_peers(config: dict[str, Any], release: object, read_log: Callable[[], RunLog]) -> dict[str, Any]:
    """Return a run's configuration with ``peers`` if only rules killed in it, in a release whose rules sent resets."""
    if "peers" in config or not _RELEASE_WITH_LOUD_RULES.match(str(release or "0.")):
        return config
    causes = [type(downtime.cause) for downtime in read_log().downtimes]
    return {**config, "peers": "resets"} if RuleSignalled in causes and NodeKilled not in causes else config


def find_scenario_peers(docstring: str) -> Peers:
    """Return ``peers`` for a scenario that lacks it. A file that raftmon saved without it had silent kills."""
    return "silence" if _SAVED_SCENARIO.match(docstring) else DEFAULT_PEERS


def cut_program_quotes(text: str) -> str:
    """Return a sentence without a program's arguments, and without its last output, which may repeat them."""
    if text.startswith("started: "):
        return f"started: {name_program(text.removeprefix('started: '))}"
    return text.partition(" (last output: ")[0]
