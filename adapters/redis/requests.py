"""Redis' and Valkey's API for ``raftmon search``: commands on keys with a common prefix, without a failover.

A request is a command. Its words in small letters are arguments: ``string`` is a string's key, ``value`` a new value.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from redis.exceptions import BusyLoadingError, ResponseError

from raftmon.adapters.api_spec import ApiScript, prefixed_key
from raftmon.adapters.outcomes import judge
from raftmon.adapters.redis.client import CLIENT_PORT, REFUSALS, open_connection
from raftmon.search import ANY, Api, ApiObject, Call, NotDone, RequestKind
from raftmon.setup.topology import Host

_ASK_S = 2.0
_EARLY_S = 0.01
_LATE_S = 3.0
"""How much earlier or later than its time a key may expire, in s, because clocks differ."""
_KEY_ARGUMENTS = {"string", "list", "hash", "set", "zset", "stream", "hll", "key", "other"}
_SCRIPTS = [
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('RPUSH', KEYS[2], ARGV[1])",
    "redis.call('SET', KEYS[1], redis.call('TIME')[2]) return 1",
    "redis.call('SET', KEYS[1], ARGV[1], 'PX', 30) return redis.call('EXISTS', KEYS[1])",
    "for i = 1, 20 do redis.call('RPUSH', KEYS[2], i) end return redis.call('LTRIM', KEYS[2], -10, -1)",
]
_VALUES: Mapping[str, Sequence[Any]] = {
    "string": ["s1", "s1", "s2"],
    "list": ["l1", "l1", "l2"],
    "hash": ["h1", "h2"],
    "set": ["S1", "S2"],
    "zset": ["z1", "z2"],
    "stream": ["x1", "x2"],
    "hll": ["p1", "p2"],
    "value": [""],
    "index": [0, 1, -1, 5],
    "key": ["s1", "s1", "s2", "l1", "h1", "S1", "z1", "x1"],
    "other": ["s2", "l2", "h2", "S2", "z2", "x2", "s1"],
    "number": [1, 1, 0, -1, 3, 100, 2**62],
    "count": [1, 1, 2, 50],
    "field": ["f1", "f1", "f2", "f3"],
    "ms": [100_000, 100_000, 1, 60, 400, 1500],
    "member": ["a", "a", "b", "c", "17"],
    "group": ["g1", "g1", "g2"],
    "consumer": ["w1", "w2"],
    "script": _SCRIPTS,
    "from": ["0", "$"],
    "id": ["1-0", "1-0", "1-1", "1-2", "1-9"],
}
_COMMANDS = """
12 SET string value | 4 SET string value PX ms | 2 SET string value NX | 2 SET string value KEEPTTL
2 APPEND string value | 2 INCRBY string number | 1 SETRANGE string count value | 2 GETEX string PX ms | 1 GETDEL string
1 INCRBYFLOAT string 0.1 | 1 SETBIT string count 1 | 2 GETSET string value
8 RPUSH list value | 3 LPUSH list value | 4 LPOP list count | 1 LTRIM list index -2 | 1 LREM list 0 value
1 LSET list index value | 1 LMOVE list list2 LEFT RIGHT | 1 SORT list ALPHA STORE list2
1 BITOP XOR string string2 string3 | 1 BITFIELD string INCRBY u8 count number | 1 MSET string value string2 value
2 PFADD hll value | 1 PFMERGE hll hll2 | 1 PFCOUNT hll hll2 | 1 PFCOUNT hll
6 HSET hash field value | 2 HDEL hash field | 2 HINCRBY hash field number | 1 HINCRBYFLOAT hash field 0.1
2 HPEXPIRE hash ms FIELDS 1 field | 1 HPERSIST hash FIELDS 1 field | 1 HSETEX hash PX ms FIELDS 1 field value
1 HSETEX hash FXX KEEPTTL FIELDS 1 field value | 1 HGETEX hash PX ms FIELDS 1 field | 1 HGETDEL hash FIELDS 1 field
3 SADD set member value | 2 SPOP set count | 1 SMOVE set set2 member | 1 SUNIONSTORE set set2 set3 | 1 SREM set member
1 SDIFFSTORE set set2 set3
3 ZADD zset number member | 1 ZADD zset GT CH number member | 1 ZPOPMIN zset count | 1 ZINCRBY zset number member
1 ZRANGESTORE zset zset2 index -1 | 1 ZUNIONSTORE zset 2 zset2 zset3 | 1 GEOADD zset 13 38 member
4 XADD stream * f value | 2 XADD stream MAXLEN ~ count * f value | 1 XTRIM stream MAXLEN count
4 XADD stream 1-* f value | 1 XDEL stream id | 2 XACK stream group id | 1 XCLAIM stream group consumer 0 id
1 XTRIM stream MINID id | 1 XDELEX stream DELREF IDS 1 id | 1 XACKDEL stream group ACKED IDS 1 id
3 XGROUP CREATE stream group from MKSTREAM | 1 XGROUP SETID stream group from
1 XGROUP DELCONSUMER stream group consumer
1 XGROUP DESTROY stream group
1 XGROUP CREATECONSUMER stream group consumer
5 XREADGROUP GROUP group consumer COUNT count STREAMS stream > | 2 XAUTOCLAIM stream group consumer 0 0 COUNT count
4 PEXPIRE key ms | 1 PEXPIRE key ms GT | 2 PERSIST key | 3 DEL key | 1 UNLINK key | 2 RENAME key other
1 COPY key other REPLACE | 3 EVAL script 2 string list value
"""
_READ: Mapping[str, Sequence[Any]] = {
    "string": ["GET"],
    "list": ["LRANGE", 0, -1],
    "hash": ["HGETALL"],
    "set": ["SMEMBERS"],
    "zset": ["ZRANGE", 0, -1, "WITHSCORES"],
    "stream": ["XINFO STREAM", "FULL", "COUNT", 0],
}
_SERVER_SPECIFIC_FIELDS = ("radix-tree-keys", "radix-tree-nodes", "seen-time", "active-time")
"""Fields about a stream that differ between servers."""


def _argument_kind(word: str) -> str | None:
    """Return the kind of argument that a word of a command is, None if it is sent as it is."""
    kind = word.rstrip("23")
    return kind if kind in _VALUES else None


def _parse_declaration(line: str) -> tuple[str, RequestKind]:
    """Parse a weight and a command, such as ``12 SET string value``. Lower-case words are its random arguments."""
    weight, _, command = line.strip().partition(" ")
    arguments = {word: _VALUES[kind] for word in command.split() if (kind := _argument_kind(word)) is not None}
    comes_in_bursts = command in (
        "SET string value",
        "RPUSH list value",
        "XADD stream * f value",
        "HSET hash field value",
    )
    return command, RequestKind(float(weight), arguments, times=(1, 1, 1, 1, 30) if comes_in_bursts else (1,))


def _script_line(request: str, arguments: Mapping[str, Any], _times: int) -> str:
    """Return a command as a line of a standalone script, in which ``db`` is the client and ``s`` the keys' prefix."""
    words = [
        prefixed_key("{s}:", arguments[word])
        if _argument_kind(word) in _KEY_ARGUMENTS
        else repr(arguments.get(word, word))
        for word in request.split()
    ]
    return f"db.execute_command({', '.join(words)})"


class RedisRequests:
    """A client of the primary for one object. ``ask`` returns ``["no", first word]`` if the server refuses."""

    def __init__(self, host: Host, name: str) -> None:
        self._name = name
        self._connection = open_connection(host.address, CLIENT_PORT, _ASK_S)
        self.socket = self._connection._sock

    def close(self) -> None:
        """Close the connection."""
        self._connection.disconnect()

    def own(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        """Return the responses to several commands. Errors are returned, not raised."""
        return list(self._responses(commands))

    def _responses(self, commands: Sequence[Sequence[Any]]) -> Iterator[Any]:
        self._connection.send_packed_command(self._connection.pack_commands(commands))
        for _ in commands:
            try:
                yield self._connection.read_response()
            except ResponseError as error:
                yield error

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a command once."""
        return next(self.ask_many([(request, arguments)]))

    def ask_many(self, calls: Sequence[Call]) -> Iterator[Any]:
        """Send commands in one go, and yield their responses. An error becomes ``["no", its first word]``.

        Raises NotDone if the server cannot serve at present, for example because it is a replica.
        """
        commands = [[self._fill_word(word, arguments) for word in request.split()] for request, arguments in calls]
        try:
            for response in self._responses(commands):
                if isinstance(response, ResponseError):
                    if judge(REFUSALS, type(response).__name__, str(response)) is not None:
                        raise NotDone(str(response))
                    response = ["no", str(response).split()[0]]
                yield _decode_response(response)
        except BusyLoadingError as error:
            raise NotDone(str(error)) from error

    def _fill_word(self, word: str, arguments: Mapping[str, Any]) -> Any:
        if word not in arguments:
            return word
        return f"{self._name}:{arguments[word]}" if _argument_kind(word) in _KEY_ARGUMENTS else arguments[word]


def _decode_response(response: Any) -> Any:
    if isinstance(response, list | tuple):
        return [_decode_response(item) for item in response]
    return response.decode("latin1") if isinstance(response, bytes) else response


class RedisDeclaration(Api):
    """An object is a prefix. A state has each key's type, value, and range of expiry times (None: never).

    The type ``?`` means that the key may exist, with an unknown value.
    """

    requests = dict(
        _parse_declaration(declaration) for line in _COMMANDS.strip().splitlines() for declaration in line.split(" | ")
    )
    thresholds = {
        "repl-backlog-size": ["16kb"],
        "hash-max-listpack-entries": [1],
        "list-max-listpack-size": [2],
        "stream-node-max-entries": [2],
        "auto-aof-rewrite-min-size": ["1kb"],
        "aof-use-rdb-preamble": ["no"],
        "repl-diskless-sync": ["no"],
        "repl-diskless-load": ["swapdb"],
        "lazyfree-lazy-expire": ["yes"],
        "hz": [1, 100],
        "set-max-intset-entries": [1],
        "active-expire-effort": [10],
    }
    faults = {
        "kill": 4,
        "stop": 2,
        "pause": 2,
        "cut": 6,
        "restart": 4,
        "restart-all": 3,
        "flap": 2,
        "restart-others": 1,
    }
    more_faults = {"wipe": 1}
    alarming = r"(?:REDIS|VALKEY) BUG REPORT|ASSERTION FAILED|Bad file format|== CRITICAL =="
    finds_s = 1.0
    script = ApiScript(
        "redis",
        "redis-server or valkey-server in PATH, and redis-py; it uses the ports 637x of 127.0.0.1",
        _script_line,
    )

    def options(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return lines of configuration, and no sentinel: a failover loses data by design."""
        lines = {"repl-ping-replica-period": 1, "repl-timeout": 4, **settings}
        return {"server_flags": [f"{name} {value}" for name, value in lines.items()], "sentinel": False}

    def connect(self, host: Host, target: ApiObject) -> RedisRequests:
        """Return a client of the primary. Raises NotDone if the host is a replica."""
        client = RedisRequests(host, target.name)
        if client.own([["ROLE"]])[0][0] != b"master":
            client.close()
            raise NotDone(f"{host.name} is a replica")
        return client

    def remove(self, client: RedisRequests, target: ApiObject) -> None:
        """Delete the keys."""
        if keys := client.own([["KEYS", f"{target.name}:*"]])[0]:
            client.own([["DEL", *keys]])

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
        """Return one server's keys by their prefix in ``names``, each with its value and [type, expiry times].

        Raises ConnectionError if the server is a replica that does not follow its primary.
        """
        with contextlib.closing(RedisRequests(host, "")) as client:
            objects: dict[str, dict[str, tuple[Any, Any]]] = {name: {} for name in names}
            all_keys, (role, *link) = client.own([["KEYS", "*"], ["ROLE"]])
            if role == b"slave" and link[2] != b"connected":  # the link is: address, port, state, offset
                raise ConnectionError("it does not follow its primary")

            prefixed_keys = sorted(key for key in all_keys if key.decode().partition(":")[0] in objects)
            keys = _describe_keys(client, prefixed_keys)
            values = client.own([_read_command(kind, key) for key, kind, _ in keys])

            hash_fields = {}
            for (key, kind, _), value in zip(keys, values, strict=True):
                if kind == "hash":
                    hash_fields[key] = value[::2]  # names and values alternate
            field_expiries = _read_field_expiries(client, hash_fields)

        for (key, kind, expiry), value in zip(keys, map(_decode_response, values), strict=True):
            name, _, cell = key.decode().partition(":")
            if value is not None and value != []:  # otherwise the key has disappeared meanwhile
                metadata = [
                    kind,
                    expiry if isinstance(expiry, int) else None,
                    *_decode_response(field_expiries.get(key, [])),
                ]
                objects[name][cell] = (_normalize_value(kind, value), metadata)
        return objects

    # -- the model: strings, lists and hashes as documented; of other keys only the servers' agreement is checked ------

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Choose values, and note the time."""
        return {**arguments, **({"value": f"{number}."} if "value" in arguments else {}), "sent_s": time.time()}

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a command to the state, and return the documented response."""
        operands = [arguments[word] for word in request.split() if word in arguments]
        key = operands[0]
        entry = state.get(key)
        exists = entry is not None
        old_kind, old_value, old_expiry = entry or (None, None, None)
        is_known = old_kind != "?"
        expiry = _expiry_window(arguments) if "ms" in arguments else None

        if request.startswith("SET string value") and "NX" not in request and "KEEPTTL" not in request:
            state[key] = ["string", operands[1], expiry]
            return "OK"
        if request in ("PEXPIRE key ms", "PERSIST key") and is_known:
            if entry is not None:
                entry[:] = [old_kind, old_value, expiry]
            # PEXPIRE returns whether the key exists, and PERSIST whether it had an expiry.
            return int(exists if expiry else old_expiry is not None)
        if request in ("DEL key", "UNLINK key") and is_known:
            return int(state.pop(key, None) is not None)

        if request in _MODEL:
            kind, effect, empty = _MODEL[request]
            if not exists or old_kind == kind:
                value, documented = effect(old_value if exists else empty, *operands[1:])
                if value in (None, [], {}):  # Redis keeps no empty list or hash
                    state.pop(key, None)
                else:
                    kept_expiry = None if request == "GETSET string value" else old_expiry
                    state[key] = [kind, value, kept_expiry]
                return documented

        # The model does not know this command's effect, so its keys become unknown.
        for word in request.split():
            if word in arguments and _argument_kind(word) in _KEY_ARGUMENTS:
                state[arguments[word]] = ["?", ANY, None]
        return ANY

    def drift(
        self,
        state: dict[str, Any],
        request: str,
        arguments: Mapping[str, Any],
        response: Any,
        began_s: float,
        ended_s: float,
    ) -> Iterator[dict[str, Any]]:
        """Yield the state with and without each key of the request that may have expired."""
        states = [state]
        for key, (_, _, expiry) in state.items():
            if not expiry or key not in arguments.values():
                continue
            earliest_s, latest_s = expiry
            if ended_s < earliest_s - _EARLY_S:
                continue

            without_key = [{name: entry for name, entry in variant.items() if name != key} for variant in states]
            has_certainly_expired = began_s > latest_s
            states = without_key if has_certainly_expired else [*states, *without_key]
        yield from states

    def fading(self, state: dict[str, Any], now_s: float) -> list[str]:
        """Return the keys that may have expired, and those with an unknown value."""
        return [
            key for key, (kind, _, expiry) in state.items() if kind == "?" or (expiry and now_s >= expiry[0] - _EARLY_S)
        ]

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the values."""
        return {key: value for key, (_, value, _) in state.items()}


def _describe_keys(client: RedisRequests, keys: Sequence[bytes]) -> list[tuple[bytes, str, Any]]:
    """Return (key, type, response to PEXPIRETIME) for each of the keys that still exists."""
    responses = client.own([command for key in keys for command in (["TYPE", key], ["PEXPIRETIME", key])])
    described = zip(keys, responses[::2], responses[1::2], strict=True)
    return [(key, kind.decode(), expiry) for key, kind, expiry in described if kind != b"none"]


def _read_field_expiries(client: RedisRequests, hash_fields: Mapping[bytes, Any]) -> dict[bytes, list[Any]]:
    """Return the sorted (field, expiry time) pairs of each hash in which some field expires."""
    responses = client.own(
        [["HPEXPIRETIME", key, "FIELDS", len(fields), *fields] for key, fields in hash_fields.items()]
    )
    expiries = {}
    for (key, fields), times in zip(hash_fields.items(), responses, strict=True):
        if isinstance(times, list) and set(times) != {-1}:  # older servers return an error; -1 means never
            expiries[key] = sorted(zip(fields, times, strict=True))
    return expiries


def _read_command(kind: str, key: bytes) -> list[Any]:
    command, *rest = _READ[kind]
    return [*command.split(), key, *rest]


def _expiry_window(arguments: Mapping[str, Any]) -> list[float]:
    """Return between which times (UNIX) a key expires."""
    at_s = arguments["sent_s"] + arguments["ms"] / 1000
    return [at_s, at_s + _LATE_S]


def _normalize_value(kind: str, value: Any) -> Any:
    """Return a value without what has no order, or what each server counts for itself."""
    if kind == "hash":
        return dict(sorted(zip(value[::2], value[1::2], strict=True)))
    if kind == "set":
        return sorted(value)
    if kind == "stream":
        return _normalize_stream(value)
    return value


def _normalize_stream(value: Any) -> Any:
    """Turn the lists of names and values in XINFO STREAM into dicts, without the fields that differ by server."""
    if isinstance(value, list) and value and isinstance(value[0], str) and len(value) % 2 == 0:
        pairs = zip(value[::2], value[1::2], strict=True)
        return {name: _normalize_stream(item) for name, item in pairs if name not in _SERVER_SPECIFIC_FIELDS}
    return [_normalize_stream(item) for item in value] if isinstance(value, list) else value


_MODEL: Mapping[str, tuple[str, Callable[..., tuple[Any, Any]], Any]] = {
    "SET string value NX": ("string", lambda now, new: (new, "OK") if now is None else (now, None), None),
    "SET string value KEEPTTL": ("string", lambda _now, new: (new, "OK"), None),
    "APPEND string value": ("string", lambda now, new: ((now or "") + new, len((now or "") + new)), None),
    "GETSET string value": ("string", lambda now, new: (new, now), None),
    "GETDEL string": ("string", lambda now: (None, now), None),
    "RPUSH list value": ("list", lambda now, new: ([*now, new], len(now) + 1), []),
    "LPUSH list value": ("list", lambda now, new: ([new, *now], len(now) + 1), []),
    "LPOP list count": ("list", lambda now, count: (now[count:], now[:count] or None), []),
    "HSET hash field value": ("hash", lambda now, field, new: ({**now, field: new}, int(field not in now)), {}),
    "HDEL hash field": (
        "hash",
        lambda now, field: ({k: v for k, v in now.items() if k != field}, int(field in now)),
        {},
    ),
}
"""For a command: the type of its key, its effect (new value and response), and the value of a key that is not there."""

API = RedisDeclaration()
