"""Names a run's servers and the user's settings of them, for headings and lists."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from pathlib import Path
from typing import Any

from raftmon.adapters.options import format_system_option
from raftmon.driver.quantities import enumerate_nodes
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.run_folder import CONFIG, json_object
from raftmon.setup.binaries.servers import spec_of

_SHOWN = re.compile(r'(?![^=]*(pass|secret|token|credential|key=|flags))[^=]*=[^\s:=$"]{0,30}', re.IGNORECASE)
"""``NAME=VALUE``, unless the name suggests a secret, or the value is long, a reference, login, URL, command or list."""
_FLAG_NAME = re.compile(r"--[\w.-]+|[\w.-]+(?=[= ])|-\w$")


def list_settings(options: Mapping[str, Any], flags: Iterable[str]) -> Iterator[str]:
    """Yield ``NAME=VALUE`` for each option, and the name of each flag. ``…`` replaces whatever may be secret."""
    for name, value in options.items():
        setting = format_system_option(name, value)
        if name not in ("server", "lie_seed") and setting not in ("environment=[]", "tls=off"):  # raftmon adds these
            yield setting if _SHOWN.fullmatch(setting) else f"{name}=…"
    for previous, word in pairwise(["", *flags]):
        if word.startswith("--") or not re.fullmatch(r"-[\w.-]+", previous):  # or else it may be that flag's value
            yield flag[0] if (flag := _FLAG_NAME.match(word)) else "…"


def format_system_title(plan: Mapping[str, Any], release: str = "") -> str:
    """Return a text such as ``etcd 3.5.30 (n1: etcd 3.4.23; serializable=true, --quota-backend-bytes)``.

    ``plan`` is the content of config.json. A server is never asked for its version, because the run may be untrusted.
    ``release`` is the version of the common server, for a caller that knows it although its path does not say it.
    """
    config = plan.get("config") or {}
    system = re.sub(r"\.(py|toml)$", "", Path(config.get("system") or "").name)
    common_server = config.get("server") or plan.get("server") or ""

    nodes_by_server = defaultdict(list)
    for node in plan.get("nodes") or [""]:
        spec = spec_of((config.get("servers") or {}).get(node, common_server))
        program, _, version = spec.partition("@")
        if not version or "/" in spec:
            name = f"{system} {release}" if release and spec == common_server else system
            nodes_by_server[f"{name} at {spec}" if re.fullmatch(r"\S*/\S*", spec) else name].append(node)
        else:
            nodes_by_server[f"{system if system.startswith(program) else program} {version}"].append(node)
    usual, *others = sorted(nodes_by_server, key=lambda server: -len(nodes_by_server[server]))

    settings = plan.get("settings", list_settings(config.get("options") or {}, config.get("server_flags") or ()))
    details = [f"{enumerate_nodes(nodes_by_server[server])}: {server}" for server in others] + [", ".join(settings)]
    return f"{usual} ({'; '.join(filter(None, details))})" if any(details) else usual


def read_system(run_folder: Path) -> str:
    """Return ``format_system_title`` for a stored run. Empty if its config.json is missing or damaged."""
    with DamageGuard("the run's system"):
        return format_system_title(json_object(run_folder / CONFIG))
    return ""
