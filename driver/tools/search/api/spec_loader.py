"""Finds the API of a system: its declaration, or the registers that the adapter's clients read and write."""

from __future__ import annotations

import contextlib
import importlib
import importlib.util
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from raftmon.adapters.api_spec import ANY, Api, ApiObject, RequestKind
from raftmon.adapters.base import Adapter, Client, Definite, open_client
from raftmon.adapters.capabilities import Inspect
from raftmon.adapters.hooks import CRASH_OF_MOST, hooks
from raftmon.adapters.registry import system, system_kind
from raftmon.driver.run import final_reads
from raftmon.driver.tools.search.api.generator import FAULT_WEIGHTS
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.loader import load_module
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.file_names import has_suffix

_ASK_S = 3.0
_FAULTS_OF_MAJORITY = ("restart-all", "stop-all", "restart-others")
_KEYS = ["a", "a", "b", "c"]
_NUMBER = re.compile("[1-9][0-9]{0,17}")


def has_registers(adapter: Adapter) -> bool:
    """Whether an adapter has nodes, and clients that read and write registers."""
    client = hooks(adapter).client_class()
    queues_alone = client is not None and hasattr(client, "enqueue")  # their clients refuse to write a key
    return hooks(adapter).nodes_needed and not queues_alone


class _RegisterClient:
    """The adapter's client, restricted to the keys of one object."""

    def __init__(self, client: Client, name: str) -> None:
        self._client = client
        self._name = name

    def close(self) -> None:
        self._client.close()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Return the value for a read, or ``done`` or ``["no"]`` for a change. Raises Definite or Indefinite."""
        key = f"{self._name}{arguments['key']}"
        try:
            if request == "read":
                return self._client.read(key)
            if request == "write":
                self._client.write(key, arguments["value"])
            else:
                self._client.cas(key, arguments["expect"], arguments["value"])
        except Definite as error:
            if request == "cas" and error.has_seen:
                return ["no"]
            raise
        return "done"


class RegistersApi(Api):
    """The API of an adapter without a declaration. An object is a set of registers with a common prefix."""

    requests = {  # noqa: RUF012 - a declaration is read only
        "write": RequestKind(10, {"key": _KEYS}, times=(1, 1, 10, 40)),
        "read": RequestKind(4, {"key": _KEYS}, reads=True),
        "cas": RequestKind(4, {"key": _KEYS, "expect": ["right", "wrong"]}),
    }
    separate = False

    def __init__(self, adapter: Adapter) -> None:
        """Select the faults, requests and checks that the adapter's system supports."""
        adapter_hooks = hooks(adapter)
        needs_majority = CRASH_OF_MOST not in adapter_hooks.survives
        self.faults = {
            name: weight
            for name, weight in FAULT_WEIGHTS.items()
            if not (needs_majority and name in _FAULTS_OF_MAJORITY)
        }
        # An adapter declares a promise for registers only if it is a weaker one, under which reads may be stale.
        self._reads_are_fresh = "register" not in adapter_hooks.promises
        self._topology: Topology | None = None

        client_class = adapter_hooks.client_class()
        lacks_cas = client_class is not None and not hasattr(client_class, "cas")
        if lacks_cas or not adapter_hooks.cas_creates:  # the model assumes that a cas can create a key
            self.requests = {name: kind for name, kind in self.requests.items() if name != "cas"}

    def options(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return no options, because no settings are drawn."""
        return {}

    def ready(self, adapter: Adapter, host: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether the node serves clients within ``timeout_s``."""
        self._topology = topology
        return adapter.ready(host, topology, timeout_s)

    def _client(self, host: Host) -> Client:
        return open_client(self.adapter, host, _ASK_S, self._topology)

    def connect(self, host: Host, target: ApiObject) -> _RegisterClient:
        """Return a client of the adapter for the keys of ``target``."""
        return _RegisterClient(self._client(host), target.name)

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
        """Return the keys in the node's store. If the store cannot be inspected, read them through the node."""
        if isinstance(self.adapter, Inspect):
            stored = dict(final_reads.stored(self.adapter, host, _ASK_S))
            return {name: _select_registers(stored, name) for name in names}

        with contextlib.closing(self._client(host)) as client:
            return {name: _read_registers(client, name) for name in names}

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Return the arguments with a value, and with the expected value of a cas."""
        filled = {**arguments, "value": number}
        if "expect" in filled:
            # The step only says whether the cas should expect the "right" value. -1 is never written.
            filled["expect"] = state.get(filled["key"]) if filled["expect"] == "right" else -1
        return filled

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response."""
        current = state.get(arguments["key"])
        if request == "read":
            return current if self._reads_are_fresh else ANY
        if request == "cas" and arguments["expect"] != current:
            return ["no"]
        state[arguments["key"]] = arguments["value"]
        return "done"


def _select_registers(stored: Mapping[str, Any], prefix: str) -> dict[str, tuple[Any, Any]]:
    """Return an object's cells as (value, version), from a node's store of (version, value)."""
    entries = {key: stored.get(prefix + key) for key in _KEYS}
    return {key: (_parse_number(entry[1]), entry[0]) for key, entry in entries.items() if entry is not None}


def _parse_number(value: Any) -> Any:
    """Return a number that a store has as text, as etcd's does. Any other value stays as it is."""
    return int(value) if isinstance(value, str) and _NUMBER.fullmatch(value) else value


def _read_registers(client: Client, prefix: str) -> dict[str, tuple[Any, Any]]:
    """Return an object's cells as (value, None), by reading each key."""
    values = {key: client.read(prefix + key) for key in dict.fromkeys(_KEYS)}
    return {key: (value, None) for key, value in values.items() if value is not None}


def declared_api(name: str) -> Api:
    """Return the API of a system: its declaration, or its adapter's registers. Raises InputError if it has neither."""
    declaration = find_api(name)
    if declaration is not None:
        return declaration

    adapter = system(name)
    if not has_registers(adapter):
        raise InputError(
            f"programs cannot be played on {name}: it declares no API, and has no nodes with registers; "
            f"{locate('docs/search.md')} says how to declare one"
        )
    return RegistersApi(adapter)


def plays_programs(name: str) -> bool:
    """Whether a system has an API. An adapter file needs a declaration."""
    if system_kind(name).server_is_command:
        return False
    return find_api(name) is not None or (not is_file(name) and has_registers(system(name)))


def find_api(name: str) -> Api | None:
    """Return the declaration of a system or adapter file (``API``), or None. Raises InputError if its type is wrong."""
    if has_suffix(name, ".toml"):
        return None

    if is_file(name):
        file = name if has_suffix(name, ".py") else name.rpartition(":")[0]  # FILE.py or FILE.py:CLASS
        declaration = getattr(load_module(Path(file), "system"), "API", None)
    else:
        # The declaration is in the module "requests" next to the adapter.
        adapter_module = system_kind(name).load().__module__
        requests_module = f"{adapter_module.rpartition('.')[0]}.requests"
        exists = importlib.util.find_spec(requests_module) is not None
        declaration = getattr(importlib.import_module(requests_module), "API", None) if exists else None

    if declaration is not None and not isinstance(declaration, Api):
        raise InputError(f"the API of {name} is a {type(declaration).__name__}: make it of a class with the base Api")
    return declaration
