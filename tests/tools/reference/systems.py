"""The reference of systems: their features and options, from adapters and codecs."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from pathlib import Path

from raftmon.adapters import capabilities
from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import SYSTEMS, has_registers, system
from raftmon.driver.tools.search.api.spec_loader import find_api
from raftmon.driver.workloads.registry import WORKLOADS, check_needs, workload
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.codecs.table import codec_of
from raftmon.setup.errors import InputError
from tests.tools.reference.markdown import format_code, format_docstring, format_table

_NOTES = Path(__file__).with_name("system_notes.md")
_NO = "–"
_API_FAULTS = {
    "members": capabilities.Members,
    "learners": capabilities.Learners,
    "move-leader": capabilities.MoveLeader,
    "snapshot": capabilities.Snapshot,
    "backups": capabilities.Backups,
    "compact": capabilities.Compact,
    "defragment": capabilities.Defragment,
}
_COLUMNS = (
    "`--system`",
    "[messages are decoded](raft.md#codecs)",
    "[message rules](rules.md#message-actions)",
    "[workloads](workloads.md)",
    "[faults through its API](../faults.md#operations-of-the-api)",
    "[search of the API](../search.md#programs)",
    "[search of orders](../search.md#searching-message-orders)",
)


def describe_systems() -> Iterator[str]:
    """Yield the paragraphs of the page on systems."""
    # A system with fixed arguments is a preset of another one.
    adapters = {name: system(name) for name, kind in SYSTEMS.items() if not kind.fixed}

    yield "# Systems: features and options"
    yield (
        "Packet rules, partitions, and link, process, disk and clock faults work with every adapter. The table shows "
        "the features that depend on the adapter, with default options. [Step](../step.md#systems) and "
        "[captures](../histories.md#a-capture-of-clients) list the systems that they support. You can also "
        "[test your own server](../your-server.md)."
    )
    rows = [_list_features(name, adapter) for name, adapter in adapters.items() if hooks(adapter).nodes_needed]
    yield format_table(_COLUMNS, rows)

    yield "Give each option below as `--system-option NAME=VALUE`. An unknown option is refused."
    yield format_code("raftmon run --system etcd --system-option election_ms=500", "sh")
    yield (
        "OVSDB, dqlite, Kafka, Redis and Galera always run in "
        "[`--transparent`](../internals/monitor.md#the-path-of-a-packet) mode."
    )

    notes = _read_notes()
    adapters["redis with `mode=cluster`"] = system("redis", {"mode": "cluster"})
    for heading, adapter in adapters.items():
        yield f"## {heading}"
        yield format_docstring(inspect.getdoc(adapter) or "")
        yield notes.pop(heading, "")
    if notes:
        raise LookupError(f"{_NOTES} has notes on unknown systems: {', '.join(notes)}")


def _read_notes() -> dict[str, str]:
    """Return the written notes on systems, by their headings."""
    sections = (section.split("\n", 1) for section in _NOTES.read_text().split("\n## ")[1:])
    return {heading: text.strip() for heading, text in sections}


def _list_features(name: str, adapter: Adapter) -> list[str]:
    codec = codec_of(name, speaks=hooks(adapter).speaks)
    faults = [fault for fault, capability in _API_FAULTS.items() if isinstance(adapter, capability)]
    return [
        f"[{name}](#{name})",
        "yes" if codec else _NO,
        ", ".join(_list_message_actions(codec)) if codec else _NO,
        ", ".join(kind for kind in WORKLOADS if _supports_workload(adapter, kind)),
        ", ".join(faults) or _NO,
        "yes" if find_api(name) else "registers only",
        "yes" if SYSTEMS[name].searched else _NO,
    ]


def _list_message_actions(codec: Codec) -> list[str]:
    actions = ["drop", "delay", "hold", "duplicate", "replay"]
    if codec.editable or codec.forge:
        actions.append("forge")
    if codec.editable or codec.rewriter:
        actions.append("rewrite")
    return [action for action in actions if action not in codec.refuses]


def _supports_workload(adapter: Adapter, name: str) -> bool:
    candidate = workload(name)
    try:
        check_needs(candidate, adapter)
    except InputError:
        return False

    # A workload that needs no capability works on registers.
    return bool(candidate.needs) or has_registers(adapter.name)
