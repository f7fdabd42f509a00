"""The effects of Redis' commands on strings and on the fields of hashes. One row per command.

A row is called with the arguments and the response (``LOST`` without one), and yields the effects. It raises an error
for arguments or a response that it does not know. Of any other command, only the keys that it may change are known
(``reach_of``). The default is every key.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.conversation import NotUnderstood
from raftmon.driver.tools.captures.effects import (
    ALL_KEYS,
    CAS,
    DELETE,
    EXISTS,
    FIELD,
    READ,
    WRITE,
    BroadEffect,
    Effect,
    Impact,
    ObservedEffect,
    Proof,
    Reach,
    key_of,
    keys_under,
)

LOST: Any = object()
"""The response of a request that has none in the capture."""
Words = Sequence[bytes]
Row = Callable[[Words, Any], Iterator[Effect]]

_SECOND_NS = 1_000_000_000
_MILLISECOND_NS = 1_000_000
_ABSOLUTE = 0  # the server's clock is unknown, so such a time may have come at once
_CLOCK_SLACK_NS = 100 * _MILLISECOND_NS  # Redis may count from a cached time
_UNITS_NS = {b"EX": _SECOND_NS, b"PX": _MILLISECOND_NS, b"EXAT": _ABSOLUTE, b"PXAT": _ABSOLUTE}
_SET_FLAGS = frozenset((b"NX", b"XX", b"GET", b"KEEPTTL"))
_EXPIRE_FLAGS = frozenset((b"NX", b"XX", b"GT", b"LT"))
_CANCELS_EXPIRY = Proof.NO_EARLIER_EXPIRY


def _parse_options(words: Words, flags: frozenset[bytes]) -> dict[bytes, bytes] | None:
    """Return a command's options with their arguments: ``NX EX 5`` becomes ``{b"NX": b"", b"EX": b"5"}``.

    Return None if an option is neither one of ``flags`` nor an expiry.
    """
    options = {}
    rest = iter(words)
    for word in rest:
        option = word.upper()
        if option not in flags and option not in _UNITS_NS:
            return None
        options[option] = b"" if option in flags else next(rest, b"")
    return options


def _expiry(key: str, amount: bytes, unit_ns: int) -> BroadEffect:
    after_ns = int(amount) * unit_ns if amount.isdigit() else 0
    return BroadEffect(Impact.EXPIRES, key, max(0, after_ns - _CLOCK_SLACK_NS))


def _expiries(key: str, options: dict[bytes, bytes]) -> Iterator[Effect]:
    return (_expiry(key, amount, _UNITS_NS[option]) for option, amount in options.items() if option in _UNITS_NS)


def _effect_on_hash_fields(impact: Impact, key: str) -> BroadEffect:
    return BroadEffect(impact, keys_under(key + FIELD))


def _field(key: bytes, name: bytes) -> str:
    return key_of(key) + FIELD + key_of(name)


def _pairs(words: Words) -> Iterator[tuple[bytes, bytes]]:
    return zip(words[::2], words[1::2], strict=True)


def _create(key: str, value: bytes, response: Any) -> ObservedEffect:
    """Return the effect of a write that needs an absent key. The response is 0 or None if there was one."""
    return ObservedEffect(CAS, key, [None, text(value)]) if response else ObservedEffect(EXISTS, key, found=True)


def _delete(keys: Sequence[str], response: Any) -> Iterator[Effect]:
    """Yield the effects of a deletion. The response is the number of deleted keys."""
    existed = bool(response) if response in (0, len(keys)) else None
    return (ObservedEffect(DELETE, key, found=existed) for key in keys)


def _increment(key: str, step: int, response: Any) -> Effect:
    """Return the effect of adding ``step`` to a key or hash field. The response is the new value."""
    if response is LOST:
        whole_key, _, _ = key.partition(FIELD)
        return BroadEffect(Impact.UNKNOWN, whole_key)
    if response == step:  # the value was 0, or there was none
        return ObservedEffect(WRITE, key, str(response))
    return ObservedEffect(CAS, key, [str(response - step), str(response)])


def _get(words: Words, response: Any) -> Iterator[Effect]:
    if response is not LOST:
        [key] = words
        yield ObservedEffect(READ, key_of(key), text(response))


def _getex(words: Words, response: Any) -> Iterator[Effect]:
    """Yield the effects of ``GETEX key [expiry | PERSIST]``: a read that may replace the key's expiry."""
    key = key_of(words[0])
    options = _parse_options(words[1:], frozenset((b"PERSIST",)))
    if options is None:
        yield BroadEffect(Impact.UNKNOWN, key)
        return
    yield from _expiries(key, options)
    if response is not LOST:
        yield ObservedEffect(READ, key, text(response), proof=_CANCELS_EXPIRY if options else Proof.VALUE)


def _mget(words: Words, response: Any) -> Iterator[Effect]:
    if response is not LOST:
        for word, value in zip(words, response, strict=True):
            proof = Proof.MAYBE_OTHER_TYPE if value is None else Proof.VALUE
            yield ObservedEffect(READ, key_of(word), text(value), proof=proof)


def _set(words: Words, response: Any) -> Iterator[Effect]:
    """Yield the effects of ``SET key value [options]``. A write cancels an earlier expiry, except with KEEPTTL."""
    key = key_of(words[0])
    if len(words) == 2 and response == "OK":
        yield ObservedEffect(WRITE, key, text(words[1]), proof=_CANCELS_EXPIRY)
        return

    options = _parse_options(words[2:], _SET_FLAGS)
    if options is None:
        yield BroadEffect(Impact.UNKNOWN, key)
        return
    effect = _set_with_options(key, words[1], options, response)
    if effect.f in (WRITE, CAS):
        yield from _expiries(key, options)
        if b"KEEPTTL" not in options:
            effect = effect._replace(proof=_CANCELS_EXPIRY)
    yield effect


def _set_with_options(key: str, value: bytes, options: dict[bytes, bytes], response: Any) -> ObservedEffect:
    """Return what a SET did. NX writes only if the key is absent, XX only if it exists. GET returns the old value."""
    if b"GET" in options and response is not LOST:
        old = text(response)
        was_prevented = (b"XX" in options and old is None) or (b"NX" in options and old is not None)
        return ObservedEffect(READ, key, old) if was_prevented else ObservedEffect(CAS, key, [old, text(value)])
    if b"NX" in options and response in ("OK", None, LOST):
        return _create(key, value, response)
    if b"XX" in options and response is None:
        return ObservedEffect(READ, key)  # the key was absent
    if response in ("OK", LOST):
        return ObservedEffect(WRITE, key, text(value))
    raise NotUnderstood


def _setex(unit: bytes, words: Words, response: Any) -> Iterator[Effect]:
    key, amount, value = words
    yield from _set([key, value, unit, amount], response)


def _setnx(words: Words, response: Any) -> Iterator[Effect]:
    key, value = words
    yield _create(key_of(key), value, response)


def _getset(words: Words, response: Any) -> Iterator[Effect]:
    yield from _set([*words, b"GET"], response)


def _mset(words: Words, response: Any) -> Iterator[Effect]:
    for pair in _pairs(words):
        yield from _set(pair, response)


def _getdel(words: Words, response: Any) -> Iterator[Effect]:
    """Yield the effects of ``GETDEL key``. Its response is the deleted value, or None if the key was absent."""
    [key] = map(key_of, words)
    yield _effect_on_hash_fields(Impact.REMOVES, key)  # the string may have replaced a hash
    if response is LOST:
        yield ObservedEffect(DELETE, key)
    elif response is None:
        yield ObservedEffect(READ, key)
    else:
        yield ObservedEffect(CAS, key, [text(response), None])


def _del(words: Words, response: Any) -> Iterator[Effect]:
    keys = [*map(key_of, words)]
    yield from _delete(keys, response)
    for key in keys:
        yield _effect_on_hash_fields(Impact.REMOVES, key)


def _exists(words: Words, response: Any) -> Iterator[Effect]:
    """Yield what ``EXISTS key…`` shows. Its response is a count, which is conclusive only for all keys or none."""
    for key in map(key_of, words):
        if response == len(words):
            yield ObservedEffect(EXISTS, key, found=True)
        elif response == 0:
            # The key is absent, so it has no hash fields either.
            yield ObservedEffect(READ, key)
            yield _effect_on_hash_fields(Impact.LISTS, key)


def _incr(sign: int, words: Words, response: Any) -> Iterator[Effect]:
    yield from _incrby(sign, [*words, b"1"], response)


def _incrby(sign: int, words: Words, response: Any) -> Iterator[Effect]:
    key, step = words
    yield _increment(key_of(key), sign * int(step), response)


def _incrbyfloat(words: Words, response: Any) -> Iterator[Effect]:
    key, _ = map(key_of, words)
    yield BroadEffect(Impact.UNKNOWN, key) if response is LOST else ObservedEffect(WRITE, key, text(response))


def _expire(unit_ns: int, words: Words, response: Any) -> Iterator[Effect]:
    """Yield the effects of ``EXPIRE key time [flags]`` and its variants. The response is 1 if the expiry was set."""
    key = key_of(words[0])
    if not _EXPIRE_FLAGS.issuperset(word.upper() for word in words[2:]):
        raise NotUnderstood
    if response:
        yield _expiry(key, words[1], unit_ns)
    # Like PERSIST, it shows that the key exists, and cancels an earlier expiry.
    yield from _persist(words[:1], response)


def _persist(words: Words, response: Any) -> Iterator[Effect]:
    [key] = words
    if response == 1:
        yield ObservedEffect(EXISTS, key_of(key), found=True, proof=_CANCELS_EXPIRY)


def _hset(words: Words, _response: Any) -> Iterator[Effect]:
    yield BroadEffect(Impact.MAY_CREATE, key_of(words[0]))
    for name, value in _pairs(words[1:]):
        yield ObservedEffect(WRITE, _field(words[0], name), text(value))


def _hsetnx(words: Words, response: Any) -> Iterator[Effect]:
    key, name, value = words
    yield BroadEffect(Impact.MAY_CREATE, key_of(key))
    yield _create(_field(key, name), value, response)


def _hincrby(words: Words, response: Any) -> Iterator[Effect]:
    key, name, step = words
    yield BroadEffect(Impact.MAY_CREATE, key_of(key))
    yield _increment(_field(key, name), int(step), response)


def _hget(words: Words, response: Any) -> Iterator[Effect]:
    yield from _hmget(words, response if response is LOST else [response])


def _hmget(words: Words, response: Any) -> Iterator[Effect]:
    if response is not LOST:
        for name, value in zip(words[1:], response, strict=True):
            yield ObservedEffect(READ, _field(words[0], name), text(value))


def _hgetall(words: Words, response: Any) -> Iterator[Effect]:
    """Yield what ``HGETALL key`` shows: the value of each field, and that the hash has no other fields."""
    if response is LOST:
        return
    [key] = words
    pairs = response.items() if isinstance(response, dict) else _pairs(response)
    values = {_field(key, name): text(value) for name, value in pairs}
    yield _effect_on_hash_fields(Impact.LISTS, key_of(key))._replace(listed=frozenset(values))
    for field, value in values.items():
        yield ObservedEffect(READ, field, value)


def _hdel(words: Words, response: Any) -> Iterator[Effect]:
    yield from _delete([_field(words[0], name) for name in words[1:]], response)
    if response:  # a hash ends with its last field
        yield BroadEffect(Impact.MAY_REMOVE, (key_of(words[0]), key_of(words[0]) + "\0"))


def _flush(words: Words, _response: Any, *, all_spaces: bool) -> Iterator[Effect]:
    if any(word.upper() not in (b"SYNC", b"ASYNC") for word in words):
        raise NotUnderstood
    yield BroadEffect(Impact.REMOVES, ALL_KEYS, all_spaces=all_spaces)


ROWS: dict[str, Row] = {
    "GET": _get,
    "GETEX": _getex,
    "MGET": _mget,
    "SET": _set,
    "SETNX": _setnx,
    "SETEX": partial(_setex, b"EX"),
    "PSETEX": partial(_setex, b"PX"),
    "MSET": _mset,
    "GETSET": _getset,
    "GETDEL": _getdel,
    "DEL": _del,
    "UNLINK": _del,
    "EXISTS": _exists,
    "INCR": partial(_incr, 1),
    "DECR": partial(_incr, -1),
    "INCRBY": partial(_incrby, 1),
    "DECRBY": partial(_incrby, -1),
    "INCRBYFLOAT": _incrbyfloat,
    "EXPIRE": partial(_expire, _SECOND_NS),
    "PEXPIRE": partial(_expire, _MILLISECOND_NS),
    "EXPIREAT": partial(_expire, _ABSOLUTE),
    "PEXPIREAT": partial(_expire, _ABSOLUTE),
    "PERSIST": _persist,
    "HSET": _hset,
    "HMSET": _hset,
    "HSETNX": _hsetnx,
    "HINCRBY": _hincrby,
    "HGET": _hget,
    "HMGET": _hmget,
    "HGETALL": _hgetall,
    "HDEL": _hdel,
    "FLUSHALL": partial(_flush, all_spaces=True),
    "FLUSHDB": partial(_flush, all_spaces=False),
}

_REFUSED = re.compile(
    "(MOVED|ASK|READONLY|LOADING|BUSY|MASTERDOWN|CLUSTERDOWN|CROSSSLOT|TRYAGAIN|NOREPLICAS|OOM|MISCONF|WRONGTYPE|NOAUTH|"
    "WRONGPASS|NOPERM|EXECABORT|NOSCRIPT|BUSYKEY|NOPROTO|DENIED) |"
    "ERR (wrong number|(hash )?value is|syntax|unknown|(in|de)crement|invalid|operation not permitted|no such key|"
    "max number|Unsupported option|NX and|GT and)"
)


def was_refused(error: str) -> bool:
    """Whether an error means that a command with a row had no effect. Other errors may come from a proxy."""
    return _REFUSED.match(error) is not None


READ_ONLY = frozenset((
    "ACL", "ASKING", "AUTH", "BGREWRITEAOF", "BGSAVE", "BITCOUNT", "BITFIELD_RO", "BITPOS", "CLIENT", "CLUSTER",
    "COMMAND", "CONFIG", "DBSIZE", "DISCARD", "DUMP", "ECHO", "EVALSHA_RO", "EVAL_RO", "EXEC", "EXPIRETIME", "FAILOVER",
    "FCALL_RO", "FUNCTION", "GEODIST", "GEOHASH", "GEOPOS", "GEORADIUSBYMEMBER_RO", "GEORADIUS_RO", "GEOSEARCH",
    "GETBIT", "GETRANGE", "HELLO", "HEXISTS", "HEXPIRETIME", "HKEYS", "HLEN", "HPEXPIRETIME", "HPTTL", "HRANDFIELD",
    "HSCAN", "HSTRLEN", "HTTL", "HVALS", "INFO", "KEYS", "LASTSAVE", "LATENCY", "LCS", "LINDEX", "LLEN", "LOLWUT",
    "LPOS", "LRANGE", "MEMORY", "MODULE", "MONITOR", "MULTI", "OBJECT", "PEXPIRETIME", "PING", "PSUBSCRIBE", "PSYNC",
    "PTTL", "PUBLISH", "PUBSUB", "PUNSUBSCRIBE", "QUIT", "RANDOMKEY", "READONLY", "READWRITE", "REPLCONF", "REPLICAOF",
    "RESET", "ROLE", "SAVE", "SCAN", "SCARD", "SCRIPT", "SDIFF", "SELECT", "SENTINEL", "SHUTDOWN", "SINTER",
    "SINTERCARD", "SISMEMBER", "SLAVEOF", "SLOWLOG", "SMEMBERS", "SMISMEMBER", "SORT_RO", "SPUBLISH", "SRANDMEMBER",
    "SSCAN", "SSUBSCRIBE", "STRLEN", "SUBSCRIBE", "SUBSTR", "SUNION", "SUNSUBSCRIBE", "SYNC", "TIME", "TOUCH", "TTL",
    "TYPE", "UNSUBSCRIBE", "UNWATCH", "WAIT", "WAITAOF", "WATCH", "XACK", "XAUTOCLAIM", "XCLAIM", "XINFO", "XLEN",
    "XPENDING", "XRANGE", "XREAD", "XREADGROUP", "XREVRANGE", "ZCARD", "ZCOUNT", "ZDIFF", "ZINTER", "ZINTERCARD",
    "ZLEXCOUNT", "ZMSCORE", "ZRANDMEMBER", "ZRANGE", "ZRANGEBYLEX", "ZRANGEBYSCORE", "ZRANK", "ZREVRANGE",
    "ZREVRANGEBYLEX", "ZREVRANGEBYSCORE", "ZREVRANK", "ZSCAN", "ZSCORE", "ZUNION",
))  # fmt: skip
"""Commands that change no value. Data that a restart or a failover loses counts as lost."""

_FIRST_ARGUMENT = frozenset((
    "APPEND", "BITFIELD", "DELEX", "DELIFEQ", "GEOADD", "GEOSEARCHSTORE", "HEXPIRE", "HEXPIREAT", "HGETDEL", "HGETEX",
    "HINCRBYFLOAT", "HPERSIST", "HPEXPIRE", "HPEXPIREAT", "HSETEX", "LINSERT", "LPOP", "LPUSH", "LPUSHX", "LREM",
    "LSET", "LTRIM", "MOVE", "PFADD", "RESTORE", "RPOP", "RPUSH", "RPUSHX", "SADD", "SDIFFSTORE", "SETBIT", "SETRANGE",
    "SINTERSTORE", "SPOP", "SREM", "SUNIONSTORE", "XADD", "XDEL", "XSETID", "XTRIM", "ZADD", "ZDIFFSTORE", "ZINCRBY",
    "ZINTERSTORE", "ZPOPMAX", "ZPOPMIN", "ZRANGESTORE", "ZREM", "ZREMRANGEBYLEX", "ZREMRANGEBYRANK", "ZREMRANGEBYSCORE",
    "ZUNIONSTORE",
))  # fmt: skip
_ANY_ARGUMENT = frozenset((
    "BITOP", "BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH", "BZMPOP", "BZPOPMAX", "BZPOPMIN", "COPY", "GEORADIUS",
    "GEORADIUSBYMEMBER", "LMOVE", "LMPOP", "MIGRATE", "MSETEX", "MSETNX", "PFCOUNT", "PFMERGE", "RENAME", "RENAMENX",
    "RPOPLPUSH", "SMOVE", "SORT", "XGROUP", "ZMPOP",
))  # fmt: skip
_SCRIPTS = frozenset(("EVAL", "EVALSHA", "FCALL"))
_MAX_DIGITS = 10
_EVERY_KEY = _SCRIPTS | {"DEBUG", "SWAPDB"}
"""Listed only to recognise connections by them. A script may use keys that it does not declare."""
_ERASING_CLUSTER_COMMANDS = (b"RESET", b"FLUSHSLOT")

NAMES = READ_ONLY | _FIRST_ARGUMENT | _ANY_ARGUMENT | _EVERY_KEY


def reach_of(name: str, words: Words) -> list[Reach]:
    """Return what the command may change, in any database. ALL_KEYS is followed by the keys that it names."""
    if name == "CLUSTER" and words and words[0].upper() in _ERASING_CLUSTER_COMMANDS:
        return [ALL_KEYS]
    if name in READ_ONLY:
        return []
    if name in _FIRST_ARGUMENT:
        return [*map(key_of, words[:1])]
    if name in _ANY_ARGUMENT:
        return [*map(key_of, words)]
    return [ALL_KEYS, *map(key_of, _list_named_keys(name, words))]


def _list_named_keys(name: str, words: Words) -> Words:
    """Return the keys that a script declares. Any argument of a command that is not known may be a key."""
    if name not in _EVERY_KEY:
        return words
    if name in _SCRIPTS and len(words) > 1 and words[1].isdigit() and len(words[1]) < _MAX_DIGITS:
        return words[2 : 2 + int(words[1])]  # after the script and the number of its keys
    return ()
