"""Parses names of servers (``SYSTEM@VERSION``), and imports parts of systems by name (``module:name``)."""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftmon.setup.errors import InputError

LATEST = "latest"
"""The version name for the newest release."""

_ALIASES: Mapping[str, str] = {
    "nats-server": "nats",
    "mariadb": "galera",
    "apache-zookeeper": "zookeeper",
    "apache-kafka": "kafka",
    "openvswitch": "ovsdb",
}
_SPEC = re.compile(r"(?P<system>[a-z][a-z-]*?)(?:\s*(?:@|:|==|\s|-(?=v?\d))\s*(?P<version>.*))?", re.IGNORECASE)


_SINGLE_EQUALS_SIGN = re.compile(r"(?<!=)=(?!=)")  # n1=etcd@3.5.16, and not etcd==3.5.16


def in_line(version: str, line: str) -> bool:
    """Whether a release belongs to a line such as ``3.6``. All releases belong to ``latest``."""
    return line == LATEST or version.startswith(f"{line}.")


def of_system(spec: str, system: str) -> str:
    """Return ``SYSTEM@VERSION`` if ``spec`` is only a version (``3.5``, ``v3.5.16``, ``latest``), else ``spec``."""
    return f"{system}@{spec}" if re.fullmatch(rf"v?\d+(\.\w+)*|{LATEST}", spec) else spec


def plain_spec(spec: str) -> str:
    """Return ``etcd@3.5.16`` for ``etcd:v3.5.16``, ``etcd==3.5.16`` or ``Etcd-3.5.16``. Return other text unchanged."""
    match = _SPEC.fullmatch(spec.strip())
    if match is None or "/" in spec:
        return spec
    system = match["system"].lower()
    system = _ALIASES.get(system, system)
    if match["version"] is None:
        return system
    # Remove a leading v, and wildcards at the end: v3.5.x becomes 3.5.
    version = re.sub(r"^v(?=\d)|(\.[x*])+$", "", match["version"].lower())
    return f"{system}@{LATEST if version in (LATEST, 'newest', 'stable') else version}"


def servers_of(text: str | None) -> tuple[str | None, dict[str, str]]:
    """Parse ``--server``: one for all nodes, or ``n1=etcd@3.4.23,n2=etcd@3.5.16``.

    Return (the server of all other nodes or None, node -> its server). Raises InputError for an ambiguous text.
    """
    if text is None:
        return None, {}
    before_sign, *after_sign = _SINGLE_EQUALS_SIGN.split(text)
    if not after_sign or "/" in before_sign:  # an equals sign may also be part of a path
        return text, {}

    default_server = None
    servers = {}
    for part in text.split(","):
        match [word.strip() for word in _SINGLE_EQUALS_SIGN.split(part, maxsplit=1)]:
            case [node, server] if node and server:
                servers[node] = server
            case [server] if server and default_server is None:
                default_server = server
            case _:
                raise InputError(
                    f"--server {text}: write n1=etcd@3.4.23,n2=etcd@3.5.16, and one without a node for the rest"
                )
    return default_server, servers


FOLDERS = (
    "etcd", "pysyncobj", "nats", "zookeeper", "ovsdb", "hashicorp", "consul", "dqlite", "rabbitmq", "kafka", "redis",
    "galera", "antietcd", "maelstrom", "memory", "dragonboat",
)  # fmt: skip
"""The folders of ``adapters/`` that contain a system or a codec, in the order of ``raftmon list systems``."""


def by_name(place: str) -> Any:
    """Import and return the object at ``place``, such as ``raftmon.adapters.kafka.adapter:KafkaAdapter``."""
    module, _, name = place.partition(":")
    return getattr(importlib.import_module(module), name)


def declared(name: str, folders: Iterable[str] = FOLDERS) -> Iterator[Any]:
    """Yield the variable ``name`` of each system's package. Systems without it are skipped."""
    for folder in folders:
        variables = vars(importlib.import_module(f"raftmon.adapters.{folder}"))
        if name in variables:
            yield variables[name]
