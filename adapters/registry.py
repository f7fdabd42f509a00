"""Registry of systems: the built-in ones, entry points of ``raftmon.systems``, ``.py`` and ``.toml`` files.

To add a system, write its folder and a row in ``raftmon.setup.plugins.names.FOLDERS``.
"""

from __future__ import annotations

import inspect
import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.adapters.base import Adapter
from raftmon.adapters.declarations import SystemKind
from raftmon.adapters.options import format_system_option, system_option
from raftmon.adapters.secret_options import hide_secrets, reveal_secrets
from raftmon.adapters.user_programs import locate_server
from raftmon.setup.binaries.servers import resolve, spec_of
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import by_name, declared, of_system, plain_spec, servers_of
from raftmon.setup.plugins.registry import kinds_of
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.file_names import has_suffix
from raftmon.setup.util.secret_variables import hide_value
from raftmon.setup.util.shell_commands import find_option_values, replace_in_settings
from raftmon.setup.version import read_version

DEFAULT_SYSTEM = "etcd"

_REQUIRED_METHODS = {
    "command": "node, topology, folder",
    "ready": "node, topology, timeout_s",
    "connect": "node, timeout_s",
}
"""The methods of every adapter, with their arguments."""


SYSTEMS: dict[str, SystemKind] = {name: kind for kinds in declared("SYSTEMS") for name, kind in kinds.items()}
"""Every built-in system, as its folder declares it."""


_KINDS = kinds_of(SystemKind, "raftmon.systems", "docs/adapters.md", _REQUIRED_METHODS, chosen="ADAPTER")


def system_names() -> list[str]:
    """Return the names that ``system`` knows, built-in ones first."""
    return _KINDS.names(SYSTEMS)


def system_kinds() -> dict[str, SystemKind]:
    """Return every system by name, including those of installed packages."""
    return _KINDS.rows(SYSTEMS)


def system_kind(name_or_path: str) -> SystemKind:
    """Return the row of a system, by name or path. Raises InputError with the available names."""
    if has_suffix(name_or_path, ".toml"):
        described: SystemKind = by_name("raftmon.adapters.described.loader:load_system")(name_or_path)
        return described
    return _KINDS.find(name_or_path, SYSTEMS, ", or the path of a .py file or a .toml file")


def loads_user_code(name_or_path: str) -> bool:
    """Whether a system brings a user's Python code, as its adapter or its codec. Raises InputError for a wrong file."""
    if not has_suffix(name_or_path, ".toml"):
        return name_or_path not in SYSTEMS
    has_own_codec: bool = by_name("raftmon.adapters.described.loader:has_own_codec")(name_or_path)
    return has_own_codec


def system(name_or_path: str, options: Mapping[str, Any] | None = None) -> Adapter:
    """Return the adapter of a system, by name or path. Raises InputError with the available names."""
    kind = system_kind(name_or_path)
    factory = kind.load()
    if options:
        options = reveal_secrets(factory, options)
    return _validate_adapter(_create_adapter(factory, options, kind.fixed, name_or_path))


def hide_options(system: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return ``hide_secrets`` for a system's name or path. An unknown system is left for ``system`` to refuse."""
    if not options:
        return {}
    try:
        adapter = system_kind(system).load()
    except InputError:
        adapter = SYSTEMS[DEFAULT_SYSTEM].load()
    return hide_secrets(adapter, options)


def hide_option(system: str, text: str) -> str:
    """Return ``NAME=VALUE`` with a reference in place of its secret. Any other text stays as it is."""
    if text.find("=") < 1:
        return text
    name, value = system_option(text)
    hidden = hide_options(system, {name: value})[name]
    return text if hidden == value else format_system_option(name, hidden)


def hide_in_command(words: Sequence[str], system: str = DEFAULT_SYSTEM) -> list[str]:
    """Return the arguments of raftmon or pytest without secret options. ``system`` applies unless they name one."""
    for _, _, value in find_option_values(words, "system"):
        system = value
    hidden = replace_in_settings(words, hide_value)
    for index, before, value in find_option_values(words, "system-option"):
        hidden[index] = before + hide_option(system, value)
    return hidden


def system_meant(system: str, spec: str | None) -> str:
    """Return the system of a server such as ``nats@2.15.3``, if ``system`` is the default one, else ``system``."""
    if system != DEFAULT_SYSTEM or spec is None:
        return system
    return _system_of(spec) or system


def _system_of(spec: str) -> str | None:
    server = plain_spec(spec).partition("@")[0]
    return next((name for name, kind in SYSTEMS.items() if kind.server == server), None)


def default_workload(system: str) -> str:
    """Return the workload of a system if the user names none."""
    return SYSTEMS[system].workload if system in SYSTEMS else "register"


def has_registers(system: str) -> bool:
    """Whether a system has keys that clients can read and write."""
    return default_workload(system) == "register"


def with_server(system: str, spec: str | None, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the adapter's options with ``server`` set to the path of a binary, if the system has one.

    ``spec`` is the user's specification (``etcd@3.5.1``, a path), or None for the default. The server is installed into
    the cache if needed. Call this before entering a sandbox. Raises InputError if there is no such server.
    """
    result = dict(options)
    kind = system_kind(system)
    if spec is not None and kind.server is not None:
        spec = of_system(spec, kind.server)

    spec_system = None if spec is None or kind.server is None else _system_of(spec)
    if spec_system is not None and SYSTEMS[spec_system].server != kind.server:
        raise InputError(
            f"{spec} is a server of {spec_system}, and the system is {system}: give --system {spec_system}"
        )

    if kind.server is not None and not kind.server_is_library:
        # A binary that raftmon installs.
        result["server"] = str(resolve(spec or kind.server).path)
    elif kind.server is not None and spec is not None and "/" not in spec:
        result["server"] = str(resolve(spec).path.parents[1])  # a version of the library
    elif spec is not None:
        # The user's own command or path.
        is_described = system not in SYSTEMS
        result["server"] = (
            shlex.join(locate_server(spec, may_be_script=is_described)) if kind.server_is_command else spec
        )
    elif kind.server_is_command and system in SYSTEMS and "server" not in result:
        raise InputError(f"the system {system} runs your program: give --server PROGRAM")
    return result


def with_servers(system: str, spec: str | None, options: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the adapter's options as ``with_server`` does, and the paths of the nodes' own servers.

    ``spec`` may be mixed: ``n1=etcd@3.5.16,etcd@3.5.21``. Raises InputError if there is no such server.
    """
    if spec is not None and " " in spec and system_kind(system).server_is_command:
        return with_server(system, spec, options), {}  # an equals sign belongs to an argument

    common_spec, servers = servers_of(spec)
    default_spec = common_spec or next(iter(servers.values()), None)
    return with_server(system, default_spec, options), node_servers(system, servers)


def read_server_version(system: str, spec: str | None) -> str:
    """Return the release of the server that ``with_server`` chooses, or an empty text if it is not known."""
    kind = system_kind(system)
    if kind.server is None:
        return ""
    if spec is None and kind.server_is_library:
        return read_version(kind.server) or ""
    try:
        return resolve(of_system(spec_of(spec or kind.server), kind.server)).version
    except InputError:  # the user's own command or folder
        return ""


def node_servers(system: str, servers: Mapping[str, str]) -> dict[str, str]:
    """Return the path of each node's own server, which is installed if needed. Raises InputError."""
    return {node: with_server(system, spec, {})["server"] for node, spec in servers.items()}


def _validate_adapter(adapter: Any) -> Adapter:
    """Return the adapter. Raises InputError unless it has a name, and the required methods with their parameters."""
    missing = [name for name in _REQUIRED_METHODS if not callable(getattr(adapter, name, None))]
    if missing or not isinstance(getattr(adapter, "name", None), str):
        if not hasattr(adapter, "name"):
            missing.append("name")
        lacks = ", ".join(missing) or "a name that is a text"
        raise InputError(f"{type(adapter).__name__} is no adapter, it lacks {lacks}: see {locate('docs/adapters.md')}")

    for name, parameters in _REQUIRED_METHODS.items():
        method = getattr(adapter, name)
        if not _accepts_arguments(method, len(parameters.split())):
            code = getattr(method, "__code__", None)
            location = f" ({code.co_filename}, line {code.co_firstlineno})" if code else ""
            raise InputError(f"{type(adapter).__name__}.{name} is called with ({parameters}) and takes fewer{location}")
    return adapter  # type: ignore[no-any-return]


def _accepts_arguments(method: Any, count: int) -> bool:
    """Whether a method can be called with ``count`` arguments, or has no known signature."""
    try:
        signature = inspect.signature(method)
    except (TypeError, ValueError):
        return True
    try:
        signature.bind_partial(*range(count))
    except TypeError:
        return False
    return True


def _create_adapter(factory: Any, options: Mapping[str, Any] | None, fixed: Mapping[str, Any], name: str) -> Any:
    """Call an adapter's factory with the user's ``options`` and the system's ``fixed`` keyword arguments."""
    try:
        takes_options = bool(inspect.signature(factory).parameters)
        if options and not takes_options:
            raise InputError(f"the system {name} takes no options, but {', '.join(options)} was given")
        return factory(options, **fixed) if takes_options else factory(**fixed)
    except InputError:
        raise
    except Exception as error:
        raise InputError(f"the system {name} could not be made: {with_place(error)}") from error
