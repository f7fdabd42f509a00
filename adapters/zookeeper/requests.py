"""ZooKeeper's API for ``raftmon search``: znodes with versions and children, transactions, and sessions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kazoo import exceptions as failures
from kazoo.protocol.serialization import Close
from kazoo.protocol.states import ZnodeStat

from raftmon.adapters.api_spec import ApiScript
from raftmon.adapters.clients.script_text import prefixed_key
from raftmon.adapters.zookeeper.adapter import CLIENT_PORT
from raftmon.adapters.zookeeper.client import close_in_background, start_session
from raftmon.search import Api, ApiObject, NotDone, RequestKind
from raftmon.setup.topology import Host

_CONNECT_S = 3.0
_ASK_S = 3.0
_NODES = ["a", "a", "b", "a/x", "a/y", "b/x"]
_VERSIONS = ["any", "right", "right", "wrong"]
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


def _line(request: str, arguments: Mapping[str, Any], times: int) -> str | None:
    def words(node: str, *more: Any) -> str:
        return ", ".join([prefixed_key("/{s}/", node), *map(repr, more)])

    if request == "end_session" or arguments.get("ephemeral"):
        return None
    value = arguments["value"].encode()
    version = arguments.get("version", -1) if times == 1 else -1
    return {
        "create": f"ask('create', {words(arguments['node'], value)})",
        "delete": f"ask('delete', {words(arguments['node'], version)})",
        "get": f"ask('get', {words(arguments['node'])})",
        "set": f"ask('set', {words(arguments['node'], value, version)})",
        "both": f"t = zk.transaction(); t.set_data({words(arguments['node'], value, version)}); "
        f"t.set_data({words(arguments.get('other', ''), value)}); t.commit()",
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
        _line,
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
        """Choose values and versions."""
        filled = {**arguments, "value": f"{number}."}
        if "version" in filled:
            version = state.get(filled["node"], ["", 0])[1]
            filled["version"] = {"any": -1, "right": version, "wrong": version + 1}[filled["version"]]
        return filled

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response."""
        # A znode is [value, version]. An ephemeral one also has its session: 0 for the current one.
        abandoned_session = max((znode[2] for znode in state.values() if len(znode) > 2), default=0) + 1
        if request in ("left", "end_session"):
            _end_current_session(state, request, abandoned_session)
            return response and "done"

        node = arguments["node"]
        current = state.get(arguments["node"])
        parent = node.rpartition("/")[0]
        if request == "create":
            if current is not None or (parent and parent not in state):
                return ["no", "NoNodeError" if current is None else "NodeExistsError"]
            if parent and len(state[parent]) > 2:
                return ["no", "NoChildrenForEphemeralsError"]
            session = []
            if arguments.get("ephemeral"):  # a client without a response abandons its session
                session = [0 if response else abandoned_session]
            state[node] = [arguments["value"], 0, *session]
            return "done"

        if current is None:
            return ["no", "NoNodeError"]
        if request == "get":
            return current[0]
        if arguments["version"] not in (-1, current[1]):
            return ["no", "BadVersionError"]
        if request == "delete":
            if any(path.startswith(f"{node}/") for path in state):
                return ["no", "NotEmptyError"]
            del state[node]
            return "done"

        changed = [node] if request == "set" else [node, arguments["other"]]
        if any(path not in state for path in changed):
            return ["no", "NoNodeError"]
        for path in changed:
            state[path] = [arguments["value"], state[path][1] + 1, *state[path][2:]]
        return state[node][1] if request == "set" else "done"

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
        for session in {znode[2] for znode in state.values() if len(znode) > 2 and znode[2]}:
            states += [{node: znode for node, znode in variant.items() if znode[2:] != [session]} for variant in states]
        yield from states

    def fading(self, state: dict[str, Any], now_s: float) -> list[str]:
        """Return the ephemeral znodes of sessions that were left. All clients have left at the end of a program."""
        return [node for node, znode in state.items() if len(znode) > 2]

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the values and versions."""
        return {node: znode[:2] for node, znode in state.items()}


def _end_current_session(state: dict[str, Any], request: str, abandoned_session: int) -> None:
    """Delete the session's ephemeral znodes. If its client just left, they stay under the abandoned one's number."""
    for node in [node for node, znode in state.items() if znode[2:] == [0]]:
        if request == "left":
            state[node] = [*state[node][:2], abandoned_session]
        else:
            del state[node]


API = ZooKeeperDeclaration()
