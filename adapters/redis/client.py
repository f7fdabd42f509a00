"""One thread's clients of Redis, on redis-py's connections: with Sentinel, and of a cluster.

A value is stored as JSON. Conditions are checked by scripts, which Redis executes one at a time. Nothing is retried: a
command is sent again only if a server redirects it. After any failure, the client asks its node for the master again.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any

import orjson
from redis.connection import Connection
from redis.crc import key_slot
from redis.exceptions import AskError, BusyLoadingError, MovedError, RedisError, ResponseError

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.outcomes import Row, judge

CLIENT_PORT = 6379
SENTINEL_PORT = 26379
GROUP = "raftmon"
"""The sentinels' name for the master and its replicas."""

REFUSALS = (
    Row("ReadOnlyError", "", True, "a replica takes no writes"),
    Row("BusyLoadingError", "", True, "the server still reads its files"),
    Row("MasterDownError", "", True, "a replica without its master serves nothing"),
    Row("ClusterDownError", "", True, "a cluster serves nothing while a slot has no master"),
    Row(None, "NOREPLICAS", True, "replicas are counted before a write is done"),
)
_JSON_NULL = b"null"
CHANGED = "raftmon:changed"
"""The key with the time of a node's last change, by the master's clock, in µs.

The replication offset cannot be used for this, because the sentinels' greetings constantly increase it.
"""

_RECORD_CHANGE_TIME = f"""
local now = redis.call('TIME')
redis.call('SET', '{CHANGED}', now[1] .. string.format('%06d', now[2]))
"""
_PUT = "redis.call('SET', KEYS[1], ARGV[1])"
_TRANSACT = """
local conditions = tonumber(ARGV[1])
for place = 1, conditions do
    local found = redis.call('GET', KEYS[place]) or 'null'
    if found ~= ARGV[place + 1] then return {KEYS[place], found} end
end
for place = conditions + 1, #KEYS do redis.call('SET', KEYS[place], ARGV[place + 1]) end
"""
_APPEND = """
local found = redis.call('GET', KEYS[1])
redis.call('SET', KEYS[1], found and found:sub(1, -2) .. ',' .. ARGV[1] .. ']' or '[' .. ARGV[1] .. ']')
"""
_REDIRECTIONS = 5


def ask_once(address: str, port: int, timeout_s: float, *words: str | int) -> Any:
    """Send one command on a separate connection, and return the response. Raises RedisError or OSError."""
    connection = open_connection(address, port, timeout_s)
    try:
        return _send_command(connection, *words)
    finally:
        connection.disconnect()


def pairs(answer: Sequence[bytes]) -> dict[str, str]:
    """Return a dict from a list of alternating names and values."""
    texts = [item.decode() for item in answer]
    return dict(zip(texts[::2], texts[1::2], strict=True))


def open_connection(address: str, port: int, timeout_s: float) -> Connection:
    """Return a new connection. Raises RedisError or OSError."""
    connection = Connection(
        host=address, port=port, socket_timeout=timeout_s, socket_connect_timeout=timeout_s, protocol=2
    )
    connection.connect()
    return connection


def _connect_to_master(address: str, port: int, timeout_s: float) -> Connection:
    """Return a new connection. Raises Definite, because nothing has been sent yet."""
    try:
        return open_connection(address, port, timeout_s)
    except (RedisError, OSError) as error:
        raise Definite(f"no master was reached, and nothing was sent: {error}") from error


def _send_command(connection: Connection, *words: str | int | bytes) -> Any:
    connection.send_command(*words)
    return connection.read_response()


class RegistersClient(ABC):
    """Registers and lists on the master of their key, which subclasses find.

    ``wait`` is the number of replicas that must have a write before it counts as done. With fewer, its outcome is
    unknown.
    """

    _script_suffix = ""
    """The end of every script that changes data."""

    def __init__(self, address: str, timeout_s: float, *, wait: int = 0) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._wait = wait

    @abstractmethod
    def close(self) -> None:
        """See ``Client``."""

    @abstractmethod
    def _send(self, *words: str | int | bytes) -> Any:
        """Send one command to the master, and return the response. Raises Definite if no master is known."""

    def read(self, key: str) -> Any:
        return orjson.loads(self._ask("GET", key, read=True) or _JSON_NULL)

    def write(self, key: str, value: Any) -> None:
        self._ask("EVAL", _PUT + self._script_suffix, 1, key, orjson.dumps(value))
        self._wait_for_replicas()

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. The values are compared as JSON text."""
        self._compare_and_swap({key: expected}, {key: new})

    def append(self, key: str, value: Any) -> None:
        """See ``Append``. The list is a JSON list."""
        self._ask("EVAL", _APPEND + self._script_suffix, 1, key, orjson.dumps(value))
        self._wait_for_replicas()

    def _compare_and_swap(self, expected: Mapping[str, Any], writes: Mapping[str, Any]) -> None:
        """Set ``writes`` atomically if all keys have their ``expected`` values. Raises Definite otherwise."""
        texts = [orjson.dumps(value) for value in (*expected.values(), *writes.values())]
        script = _TRANSACT + self._script_suffix
        keys = [*expected, *writes]
        # The script gets the keys, the number of conditions, and a value per key. It returns the first mismatch.
        mismatch = self._ask("EVAL", script, len(keys), *keys, len(expected), *texts)
        if mismatch:
            raw_key, raw_value = mismatch
            key = raw_key.decode()
            seen = orjson.loads(raw_value)
            raise Definite(f"{key} was {seen!r}, not {expected[key]!r}", seen=seen, has_seen=True)
        self._wait_for_replicas()

    def _wait_for_replicas(self) -> None:
        """Wait until enough replicas have the last write. Raises Indefinite if that takes too long."""
        if self._wait:
            half_timeout_ms = max(1, int(self._timeout_s * 500))
            confirmed = self._ask("WAIT", self._wait, half_timeout_ms, written=True)
            if confirmed < self._wait:
                raise Indefinite(f"{confirmed} of the {self._wait} replicas that are waited for had it in time")

    def _ask(self, *words: str | int | bytes, read: bool = False, written: bool = False) -> Any:
        """Send one command to the master, and return the response.

        Raises Definite if the command certainly changed nothing, else Indefinite. With ``read``, every error is
        Definite. With ``written``, an earlier command of the operation has changed data, so every error is Indefinite.
        """
        try:
            return self._send(*words)
        except (RedisError, OSError) as error:
            self.close()  # there may be a new master
            text = f"{type(error).__name__}: {error}"
            is_from_server = isinstance(error, ResponseError | BusyLoadingError)
            is_refusal = is_from_server and judge(REFUSALS, type(error).__name__, str(error)) is not None
            if read or (is_refusal and not written):
                raise Definite(text) from error
            raise Indefinite(text) from error


class RedisClient(RegistersClient):
    """Also transactions. The sentinel of one node reports the master."""

    _script_suffix = _RECORD_CHANGE_TIME
    _master: Connection | None = None

    def transact(self, expected: Mapping[str, Any], writes: Mapping[str, Any]) -> None:
        self._compare_and_swap(expected, writes)

    def read_many(self, keys: Sequence[str]) -> dict[str, Any]:
        """See ``Transactions``. This is a single ``MGET``."""
        texts = self._ask("MGET", *keys, read=True)
        return {key: orjson.loads(text or _JSON_NULL) for key, text in zip(keys, texts, strict=True)}

    def close(self) -> None:
        master = self._master
        self._master = None
        if master is not None:
            master.disconnect()

    def _send(self, *words: str | int | bytes) -> Any:
        """Send a command to the master. Without a connection, ask this node's sentinel for the master first."""
        if self._master is None:
            try:
                master_address = ask_once(
                    self._address, SENTINEL_PORT, self._timeout_s, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP
                )
            except (RedisError, OSError) as error:
                raise Definite(f"no master was reached, and nothing was sent: {error}") from error
            if master_address is None:
                raise Definite("the sentinel knows no master, and nothing was sent")
            host, port = master_address
            self._master = _connect_to_master(host.decode(), int(port), self._timeout_s)
        return _send_command(self._master, *words)


class ClusterClient(RegistersClient):
    """A client of a cluster, which follows MOVED and ASK. It has no transactions, as a cluster refuses them."""

    def __init__(self, address: str, timeout_s: float, *, wait: int = 0) -> None:
        super().__init__(address, timeout_s, wait=wait)
        self._masters: dict[int, tuple[str, int]] = {}  # by slot; each has a connection
        self._connections: dict[tuple[str, int], Connection] = {}
        self._last_connection: Connection | None = None

    def close(self) -> None:
        self._masters.clear()
        while self._connections:
            self._connections.popitem()[1].disconnect()

    def _send(self, *words: str | int | bytes) -> Any:
        """Send a command to the master of its key's slot, and follow redirections.

        MOVED names the slot's new master. ASK redirects only this command, while the slot migrates. A server that
        redirects a command has not executed it.
        """
        if words[0] == "WAIT" and self._last_connection is not None:  # it is about the last write of this connection
            return _send_command(self._last_connection, *words)

        key = words[3] if words[0] == "EVAL" else words[1]  # EVAL script key_count key …, or GET key
        slot = key_slot(str(key).encode())
        server = self._masters.get(slot, (self._address, CLIENT_PORT))
        is_migrating = False
        for _ in range(_REDIRECTIONS + 1):
            if server not in self._connections:
                self._connections[server] = _connect_to_master(*server, self._timeout_s)
            self._last_connection = self._connections[server]
            if is_migrating:
                _send_command(self._last_connection, "ASKING")
            try:
                response = _send_command(self._last_connection, *words)
            except AskError as error:  # MovedError is one, too
                server = (error.host, error.port)
                is_migrating = not isinstance(error, MovedError)
                continue
            if not is_migrating:
                self._masters[slot] = server
            return response

        self.close()
        raise Definite(f"{_REDIRECTIONS} redirections did not lead to the master of slot {slot}")
