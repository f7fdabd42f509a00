"""Names a run's servers and the user's settings of them, for headings and lists."""

from __future__ import annotations

import contextlib
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from raftmon.adapters.options import format_system_option
from raftmon.driver.quantities import enumerate_nodes
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.recording import Recording
from raftmon.setup.binaries.servers import spec_of
from raftmon.setup.errors import InputError
from raftmon.setup.util.secret_rule import replace_secrets
from raftmon.setup.util.secret_variables import replace_references

_HIDDEN = "…"
_MAX_ITEMS = 4
_LONGEST_SETTING = 80


def list_settings(options: Mapping[str, Any], flags: Iterable[str]) -> Iterator[str]:
    """Yield ``NAME=VALUE`` for each option, and each flag with its value. ``…`` replaces a secret."""
    for name, value in mask_secrets(options).items():
        setting = format_system_option(name, value)
        if isinstance(value, list | tuple) and len(value) > _MAX_ITEMS:
            yield f"{name}=[{len(value)} items]"
        elif name not in ("server", "lie_seed") and setting not in ("environment=[]", "tls=off"):  # raftmon adds these
            yield _shorten(setting)
    yield from map(_shorten, mask_secrets(list(flags)))


def mask_secrets(value: Any) -> Any:
    """Replace each secret by ``…``. Earlier releases recorded secrets, and a test's marker still has them."""
    return replace_secrets(value, lambda _secret: _HIDDEN)


def _shorten(setting: str) -> str:
    """Return a setting in one line of a limited length."""
    text = " ".join(replace_references(setting, _HIDDEN).split())
    return text if len(text) <= _LONGEST_SETTING else f"{text[:_LONGEST_SETTING]}[{len(text) - _LONGEST_SETTING} more]"


def format_system_title(config: Config, release: str = "") -> str:
    """Return a text such as ``etcd 3.5.30 (n1: etcd 3.4.23; serializable=true, --pre-vote=false)``.

    A server is never asked for its version, because the run may be untrusted.
    ``release`` is the version of the common server, for a caller that knows it although its path does not say it.
    """
    settings = config.settings
    system = re.sub(r"\.(py|toml)$", "", Path(settings.system).name)
    common_server = settings.server or ""

    nodes_by_server = defaultdict(list)
    for node in config.nodes or [""]:
        spec = spec_of(settings.servers.get(node, common_server))
        program, _, version = spec.partition("@")
        if not version or "/" in spec:
            name = f"{system} {release}" if release and spec == common_server else system
            nodes_by_server[f"{name} at {spec}" if re.fullmatch(r"\S*/\S*", spec) else name].append(node)
        else:
            nodes_by_server[f"{system if system.startswith(program) else program} {version}"].append(node)
    usual, *others = sorted(nodes_by_server, key=lambda server: -len(nodes_by_server[server]))

    shown = config.shown_settings
    if shown is None:
        shown = tuple(list_settings(settings.options, settings.server_flags))
    details = [f"{enumerate_nodes(nodes_by_server[server])}: {server}" for server in others]
    details.append(", ".join(mask_secrets(list(shown))))
    return f"{usual} ({'; '.join(filter(None, details))})" if any(details) else usual


def read_system(run_folder: Path) -> str:
    """Return the title for a list of runs. Empty if a newer raftmon recorded the run."""
    with contextlib.suppress(InputError):
        return format_system_title(Recording.open(run_folder).config)
    return ""
