"""The effects of Redis' commands on keys, for histories from packet captures. One row per command.

A row is called with the arguments and the response (``LOST`` without one), and returns the effects. A command without a
row, and not in ``READ_ONLY``, may do anything to its first argument's key. Lists, sets, sorted sets and streams are not
checked.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Sequence
from typing import Any

from raftmon.driver.analysis.captures.operations import CAS, DELETE, EXISTS, READ, WRITE, ObservedEffect, text

LOST: Any = object()
"""The response of a request that has none in the capture."""
Words = Sequence[bytes]
Row = Callable[[Words, Any], list[ObservedEffect]]


def key_of(raw: bytes) -> str:
    """Return a key as text."""
    return text(raw) or ""


def _read(key: str, value: bytes | None) -> ObservedEffect:
    return ObservedEffect(READ, key, text(value))


def _swap(key: str, old: str | None, new: str | None) -> ObservedEffect:
    return ObservedEffect(CAS, key, [old, new])


def _create(key: str, value: str | None, response: Any) -> list[ObservedEffect]:
    """Return the effect of a write that needs an absent key; the response is 0 if there was one."""
    return [_swap(key, None, value)] if response is LOST or response else [ObservedEffect(EXISTS, key, found=True)]


def _get(words: Words, response: Any) -> list[ObservedEffect]:
    return [] if response is LOST else [_read(key_of(words[0]), response)]


def _set(words: Words, response: Any) -> list[ObservedEffect]:
    key, value, options = key_of(words[0]), text(words[1]), {word.upper() for word in words[2:]}
    if b"GET" in options and response is not LOST:
        old = text(response)
        done = old is None if b"NX" in options else old is not None or b"XX" not in options
        return [_swap(key, old, value)] if done else [ObservedEffect(READ, key, old)]
    if b"NX" in options:
        return _create(key, value, response)
    return [ObservedEffect(READ, key)] if response is None else [ObservedEffect(WRITE, key, value)]


def _getset(words: Words, response: Any) -> list[ObservedEffect]:
    key, value = key_of(words[0]), text(words[1])
    return [ObservedEffect(WRITE, key, value) if response is LOST else _swap(key, text(response), value)]


def _getdel(words: Words, response: Any) -> list[ObservedEffect]:
    key = key_of(words[0])
    if response is LOST:
        return [ObservedEffect(DELETE, key)]
    return [ObservedEffect(READ, key) if response is None else _swap(key, text(response), None)]


def _deleted(keys: Sequence[str], response: Any) -> list[ObservedEffect]:
    """Return the effects of a deletion; the response is the number of deleted keys."""
    found = bool(response) if response in (0, len(keys)) else None
    return [ObservedEffect(DELETE, key, found=found) for key in keys]


def _exists(words: Words, response: Any) -> list[ObservedEffect]:
    if response is LOST or 0 < response < len(words):
        return []
    return [
        ObservedEffect(EXISTS, key_of(word), found=True) if response else ObservedEffect(READ, key_of(word))
        for word in words
    ]


def _pairs(words: Words) -> list[tuple[str, str | None]]:
    return [(key_of(key), text(value)) for key, value in zip(words[::2], words[1::2], strict=True)]


def _counter(sign: int, *, given: bool) -> Row:
    def row(words: Words, response: Any) -> list[ObservedEffect]:
        key = key_of(words[0])
        if response is LOST:
            return [ObservedEffect(WRITE, key, None)]
        before = response - sign * (int(words[1]) if given else 1)
        # 0 may have been the value, or no value was there.
        return [_swap(key, str(before), str(response)) if before else ObservedEffect(WRITE, key, str(response))]

    return row


def _field(words: Words, name: bytes) -> str:
    return f"{key_of(words[0])}[{key_of(name)}]"


def _hgetall(words: Words, response: Any) -> list[ObservedEffect]:
    if response is LOST:
        return []
    pairs = response.items() if isinstance(response, dict) else zip(response[::2], response[1::2], strict=True)
    return [_read(_field(words, name), value) for name, value in pairs]


ROWS: dict[str, Row] = {
    "GET": _get,
    "GETEX": _get,
    "SET": _set,
    "SETNX": lambda words, response: _create(key_of(words[0]), text(words[1]), response),
    "SETEX": lambda words, _: [ObservedEffect(WRITE, key_of(words[0]), text(words[2]))],
    "PSETEX": lambda words, _: [ObservedEffect(WRITE, key_of(words[0]), text(words[2]))],
    "GETSET": _getset,
    "GETDEL": _getdel,
    "DEL": lambda words, response: _deleted([*map(key_of, words)], response),
    "UNLINK": lambda words, response: _deleted([*map(key_of, words)], response),
    "EXISTS": _exists,
    "MGET": lambda words, response: (
        [] if response is LOST else [_read(key_of(word), value) for word, value in zip(words, response, strict=True)]
    ),
    "MSET": lambda words, _: [ObservedEffect(WRITE, key, value) for key, value in _pairs(words)],
    "INCR": _counter(1, given=False),
    "DECR": _counter(-1, given=False),
    "INCRBY": _counter(1, given=True),
    "DECRBY": _counter(-1, given=True),
    "INCRBYFLOAT": lambda words, response: [
        ObservedEffect(WRITE, key_of(words[0]), None if response is LOST else text(response))
    ],
    "HSET": lambda words, _: [
        ObservedEffect(WRITE, f"{key_of(words[0])}[{field}]", value) for field, value in _pairs(words[1:])
    ],
    "HMSET": lambda words, _: [
        ObservedEffect(WRITE, f"{key_of(words[0])}[{field}]", value) for field, value in _pairs(words[1:])
    ],
    "HGET": lambda words, response: [] if response is LOST else [_read(_field(words, words[1]), response)],
    "HMGET": lambda words, response: (
        []
        if response is LOST
        else [_read(_field(words, name), value) for name, value in zip(words[1:], response, strict=True)]
    ),
    "HGETALL": _hgetall,
    "HSETNX": lambda words, response: _create(_field(words, words[1]), text(words[2]), response),
    "HDEL": lambda words, response: _deleted([_field(words, name) for name in words[1:]], response),
    "FLUSHALL": lambda _words, _: [ObservedEffect(DELETE, "", "\0")],
    "FLUSHDB": lambda _words, _: [ObservedEffect(DELETE, "", "\0")],
}
"""A write of None has an unknown value."""

_KEYS_OF: dict[str, Callable[[Words], Words]] = {
    **dict.fromkeys(("EVAL", "EVALSHA", "FCALL"), lambda words: words[2 : 2 + int(words[1])]),
    **dict.fromkeys(("RENAME", "RENAMENX", "COPY", "SMOVE", "RPOPLPUSH", "LMOVE"), lambda words: words[:2]),
    "MSETNX": lambda words: words[::2],
}
CHANGES_ALL = frozenset(("SWAPDB",))
READ_ONLY = frozenset((
    "ACL", "ASKING", "AUTH", "BGREWRITEAOF", "BGSAVE", "BITCOUNT", "BITPOS", "CLIENT", "CLUSTER", "COMMAND", "CONFIG",
    "DBSIZE", "DISCARD", "DUMP", "ECHO", "EVALSHA_RO", "EVAL_RO", "EXEC", "EXPIRE", "EXPIREAT", "EXPIRETIME",
    "FAILOVER", "FCALL_RO", "FUNCTION", "GEODIST", "GEOPOS", "GEOSEARCH", "GETBIT", "GETRANGE", "HELLO", "HEXISTS",
    "HKEYS", "HLEN", "HSCAN", "HSTRLEN", "HVALS", "INFO", "KEYS", "LASTSAVE", "LATENCY", "LINDEX", "LLEN", "LOLWUT",
    "LPOS", "LRANGE", "MEMORY", "MODULE", "MULTI", "OBJECT", "PERSIST", "PEXPIRE", "PEXPIREAT", "PFCOUNT", "PING",
    "PTTL", "PUBLISH", "QUIT", "RANDOMKEY", "READONLY", "READWRITE", "REPLICAOF", "RESET", "ROLE", "SAVE", "SCAN",
    "SCARD", "SCRIPT", "SDIFF", "SELECT", "SENTINEL", "SHUTDOWN", "SINTER", "SISMEMBER", "SLAVEOF", "SLOWLOG",
    "SMEMBERS", "SMISMEMBER", "SORT_RO", "SRANDMEMBER", "SSCAN", "STRLEN", "SUBSTR", "SUNION", "TIME", "TOUCH", "TTL",
    "TYPE", "UNWATCH", "WAIT", "WAITAOF", "WATCH", "XINFO", "XLEN", "XRANGE", "XREAD", "XREVRANGE", "ZCARD", "ZCOUNT",
    "ZMSCORE", "ZRANGE", "ZRANGEBYSCORE", "ZRANK", "ZREVRANGE", "ZREVRANGEBYSCORE", "ZREVRANK", "ZSCAN", "ZSCORE",
))  # fmt: skip
"""Commands that change no value."""

_REFUSED = re.compile(
    "(MOVED|ASK|READONLY|LOADING|BUSY|MASTERDOWN|CLUSTERDOWN|CROSSSLOT|TRYAGAIN|NOREPLICAS|OOM|MISCONF|WRONGTYPE|NOAUTH|"
    "WRONGPASS|NOPERM|EXECABORT|NOSCRIPT|BUSYKEY|NOPROTO|DENIED) |"
    "ERR (wrong number|value is not|syntax|unknown|increment or|invalid|operation not permitted|no such key|max number)"
)


def was_refused(error: str) -> bool:
    """Whether an error means that the command had no effect. Other errors may come from a proxy."""
    return _REFUSED.match(error) is not None


def is_command(name: str) -> bool:
    """Whether the tables contain a command with this name."""
    return name in ROWS or name in READ_ONLY or name in _KEYS_OF or name in CHANGES_ALL


def keys_with_unknown_effect(name: str, words: Words) -> list[str]:
    """Return the keys on which the command's effect is unknown."""
    if name in ROWS or name in READ_ONLY or name in CHANGES_ALL:
        return []
    return [*map(key_of, _KEYS_OF.get(name, lambda given: given[:1])(words))]


_SECONDS, _MILLISECONDS = 1_000_000_000, 1_000_000
_UNITS = {b"EX": _SECONDS, b"PX": _MILLISECONDS, b"EXAT": 0, b"PXAT": 0}
_EXPIRES = {
    "SETEX": _SECONDS,
    "EXPIRE": _SECONDS,
    "PSETEX": _MILLISECONDS,
    "PEXPIRE": _MILLISECONDS,
    "EXPIREAT": 0,
    "PEXPIREAT": 0,
}


def expires_after_ns(name: str, words: Words) -> int | None:
    """Return after how many ns the key may expire because of this command: 0 for absolute times, None if never."""
    if name in _EXPIRES:
        return int(words[1]) * _EXPIRES[name]
    if name in ("SET", "GETEX"):
        options = words[2 if name == "SET" else 1 :]
        for option, given in itertools.pairwise(options):
            if (unit := _UNITS.get(option.upper())) is not None:
                return int(given) * unit
    return None
