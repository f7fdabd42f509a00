"""ZooKeeper's API for ``raftmon search``: znodes with versions and children, transactions, and sessions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kazoo import exceptions as failures
from kazoo.protocol.serialization import Close
from kazoo.protocol.states import ZnodeStat

from raftmon.adapters.api_spec import ApiScript, prefixed_key
from raftmon.adapters.zookeeper.adapter import CLIENT_PORT
from raftmon.adapters.zookeeper.client import close_in_background, start_session
from raftmon.search import Api, ApiObject, NotDone, RequestKind
from raftmon.setup.topology import Host

_CONNECT_S = 3.0
_ASK_S = 3.0
_NODES = ["a", "a", "b", "a/x", "a/y", "b/x"]
_VERSIONS = ["any", "right", "right", "wrong"]
_ANY_VERSION = -1
_CURRENT_SESSION = 0
_REFUSED = (
    failures.NoNodeError,
    failures.NodeExistsError,
    failures.BadVersionError,
    failures.NotEmptyError,
    failures.NoChildrenForEphemeralsError,
)


class _EndSession(Close):  # type: ignore[misc]
    """kazoo's request to end a session, with a response that can be waited for."""

    def __bool__(self) -> bool:
        return True  # kazoo asks, and an empty tuple is false

    @staticmethod
    def deserialize(_response: bytes, _offset: int) -> str:
        return "done"


class ZooKeeperRequests:
    """A session with one server. ``ask`` returns ``["no", exception]`` if ZooKeeper refuses."""

    def __init__(self, host: Host, name: str) -> None:
        self.session = start_session(f"{host.address}:{CLIENT_PORT}", _CONNECT_S)
        self._name = name
        self._id = self.session.client_id

    def close(self) -> None:
        """End the session."""
        close_in_background(self.session)

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request once."""
        if not self.session.connected or self.session.client_id != self._id:
            raise NotDone("the session has no connection, or expired")
        if request == "end_session":
            ended = self.session.handler.async_result()
            self.session._call(_EndSession(), ended)
            return ended.get(timeout=_ASK_S)

        path = f"/{self._name}/{arguments['node']}"
        value = str(arguments.get("value", "")).encode()
        try:
            if request == "get":
                return self.session.get_async(path).get(timeout=_ASK_S)[0].decode()
            if request == "set":
                return self.session.set_async(path, value, arguments["version"]).get(timeout=_ASK_S).version
            if request == "both":
                return self._set_both(path, f"/{self._name}/{arguments['other']}", arguments["version"], value)
            if request == "create":
                self.session.create_async(path, value, ephemeral=arguments.get("ephemeral", False)).get(timeout=_ASK_S)
            else:
                self.session.delete_async(path, arguments["version"]).get(timeout=_ASK_S)
        except _REFUSED as error:
            return ["no", type(error).__name__]
        return "done"

    def _set_both(self, path: str, other: str, version: int, value: bytes) -> Any:
        """Set two znodes in one transaction, if the first has this version. Return "done", or ``["no", error]``."""
        transaction = self.session.transaction()
        transaction.set_data(path, value, version)
        transaction.set_data(other, value)
        results = transaction.commit_async().get(timeout=_ASK_S)
        refused = [type(result).__name__ for result in results if isinstance(result, _REFUSED)]
        return ["no", refused[0]] if refused else "done"

    def held(self, path: str) -> dict[str, tuple[Any, Any]]:
        """Return the znodes below a path on this server: their values and versions, and the zxids of their changes."""
        znodes = {}
        for child in self.session.get_children_async(path).get(timeout=_ASK_S):
            data, stat = self.session.get_async(f"{path}/{child}").get(timeout=_ASK_S)
            assert isinstance(stat, ZnodeStat)
            metadata = [stat.czxid, stat.mzxid, stat.pzxid, stat.cversion, stat.ephemeralOwner]
            znodes[child] = ([data.decode(), stat.version], metadata)
            znodes |= {f"{child}/{name}": znode for name, znode in self.held(f"{path}/{child}").items()}
        return znodes


def _script_line(request: str, arguments: Mapping[str, Any], times: int) -> str | None:
    """Return a request as a line of a standalone script, or None if it depends on the end of a session."""

    def format_arguments(node: str, *more: Any) -> str:
        return ", ".join([prefixed_key("/{s}/", node), *map(repr, more)])

    if request == "end_session" or arguments.get("ephemeral"):
        return None
    value = arguments["value"].encode()
    # A repeated request cannot expect one fixed version.
    version = arguments.get("version", _ANY_VERSION) if times == 1 else _ANY_VERSION
    return {
        "create": f"ask('create', {format_arguments(arguments['node'], value)})",
        "delete": f"ask('delete', {format_arguments(arguments['node'], version)})",
        "get": f"ask('get', {format_arguments(arguments['node'])})",
        "set": f"ask('set', {format_arguments(arguments['node'], value, version)})",
        "both": f"t = zk.transaction(); t.set_data({format_arguments(arguments['node'], value, version)}); "
        f"t.set_data({format_arguments(arguments.get('other', ''), value)}); t.commit()",
    }[request]


class ZooKeeperDeclaration(Api):
    """An object is a znode with others below it. A state has their values and versions.

    An ephemeral znode also has 0, or if its client has left, a number for each session: it disappears at any time.
    """

    requests = {
        "create": RequestKind(10, {"node": _NODES, "ephemeral": [False, False, False, True]}),
        "set": RequestKind(10, {"node": _NODES, "version": _VERSIONS}, times=(1, 1, 10)),
        "delete": RequestKind(5, {"node": _NODES, "version": _VERSIONS}),
        "both": RequestKind(3, {"node": _NODES, "other": ["b", "a/x"], "version": _VERSIONS}),
        "get": RequestKind(3, {"node": _NODES}, reads=True),
        "end_session": RequestKind(1),
    }
    together = [[("delete", {"node": "b/x"}, 1), ("delete", {"node": "b"}, 1), ("create", {"node": "b"}, 1)]]
    thresholds = {"zookeeper.snapCount": [10, 100], "zookeeper.commitLogCount": [5]}
    alarming = r"Digests are not matching"  # it logs other failures of its own, and recovers
    script = ApiScript(
        "kazoo",
        "java and the folder of a ZooKeeper release in PATH, and kazoo; it uses the ports 218x, 288x and 388x",
        _script_line,
        lambda _shape: "zk.create(f'/{s}')",
        lambda state: {node: znode[:2] for node, znode in state.items()},
        flags=lambda options: options["jvm_flags"].split(),
    )

    def options(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return Java properties for the settings."""
        properties = [f"-D{name}={value}" for name, value in settings.items()]
        return {"jvm_flags": " ".join(["-Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1", *properties])}

    def connect(self, host: Host, target: ApiObject) -> ZooKeeperRequests:
        """Return a new session with one server. The model learns that the last one is left."""
        target.kept.setdefault("happened", []).append("left")
        return ZooKeeperRequests(host, target.name)

    def create(self, client: ZooKeeperRequests, target: ApiObject) -> None:
        """Create the object's own znode."""
        client.session.ensure_path(f"/{target.name}")

    def remove(self, client: ZooKeeperRequests, target: ApiObject) -> None:
        """Delete the object's znode and all below it."""
        client.session.delete(f"/{target.name}", recursive=True)

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]] | None]:
        """Return the znodes in one server's own data, or None for an object that it does not have."""
        with contextlib.closing(ZooKeeperRequests(host, "")) as client:
            existing = client.session.get_children_async("/").get(timeout=_ASK_S)
            return {name: client.held(f"/{name}") if name in existing else None for name in names}

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Return the arguments with a unique value, and a number for the version "any", "right" or "wrong"."""
        filled = {**arguments, "value": f"{number}."}
        if "version" in filled:
            _, version, *_ = state.get(filled["node"], ["", 0])
            filled["version"] = {"any": _ANY_VERSION, "right": version, "wrong": version + 1}[filled["version"]]
        return filled

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response."""
        if request in ("left", "end_session"):
            _end_current_session(state, request, _unused_session_number(state))
            return response and "done"
        if request == "create":
            return _apply_create(state, arguments, response)

        node = arguments["node"]
        if node not in state:
            return ["no", "NoNodeError"]
        value, version, *_ = state[node]
        if request == "get":
            return value
        if arguments["version"] not in (_ANY_VERSION, version):
            return ["no", "BadVersionError"]
        if request == "delete":
            if any(path.startswith(f"{node}/") for path in state):
                return ["no", "NotEmptyError"]
            del state[node]
            return "done"

        # "set" writes one znode, and "both" writes two in a transaction.
        changed = [node] if request == "set" else [node, arguments["other"]]
        if any(path not in state for path in changed):
            return ["no", "NoNodeError"]
        for path in changed:
            _, old_version, *session = state[path]
            state[path] = [arguments["value"], old_version + 1, *session]
        return version + 1 if request == "set" else "done"

    def drift(
        self,
        state: dict[str, Any],
        request: str,
        arguments: Mapping[str, Any],
        response: Any,
        began_s: float,
        ended_s: float,
    ) -> Iterator[dict[str, Any]]:
        """Yield the state with and without the ephemeral znodes of each session that was left."""
        states = [state]
        abandoned_sessions = {session for session in map(_session_of, state.values()) if session}
        for session in abandoned_sessions:
            for variant in list(states):
                states.append({node: znode for node, znode in variant.items() if _session_of(znode) != session})
        yield from states

    def fading(self, state: dict[str, Any], now_s: float) -> list[str]:
        """Return the ephemeral znodes of sessions that were left. All clients have left at the end of a program."""
        return [node for node, znode in state.items() if _session_of(znode) is not None]

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the values and versions."""
        return {node: znode[:2] for node, znode in state.items()}


def _session_of(znode: Sequence[Any]) -> int | None:
    """Return the session of an ephemeral znode, [value, version, session]. Other znodes have none."""
    return znode[2] if len(znode) > 2 else None


def _unused_session_number(state: Mapping[str, Any]) -> int:
    return max((_session_of(znode) or 0 for znode in state.values()), default=0) + 1


def _apply_create(state: dict[str, Any], arguments: Mapping[str, Any], response: Any) -> Any:
    """Add a znode with version 0 to the model, and return the documented response."""
    node = arguments["node"]
    parent = node.rpartition("/")[0]
    if node in state:
        return ["no", "NodeExistsError"]
    if parent and parent not in state:
        return ["no", "NoNodeError"]
    if parent and _session_of(state[parent]) is not None:
        return ["no", "NoChildrenForEphemeralsError"]

    znode = [arguments["value"], 0]
    if arguments.get("ephemeral"):
        # A client without a response abandons its session.
        znode.append(_CURRENT_SESSION if response else _unused_session_number(state))
    state[node] = znode
    return "done"


def _end_current_session(state: dict[str, Any], request: str, abandoned_session: int) -> None:
    """Delete the session's ephemeral znodes. If its client just left, they stay under the abandoned one's number."""
    for node, znode in list(state.items()):
        if _session_of(znode) != _CURRENT_SESSION:
            continue
        if request == "left":
            value, version, _ = znode
            state[node] = [value, version, abandoned_session]
        else:
            del state[node]


API = ZooKeeperDeclaration()
