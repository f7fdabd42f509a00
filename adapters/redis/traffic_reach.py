"""The keys that a command of Redis may change, if its exact effect is not known. The default is every key."""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.analysis.captures.effects import ALL_KEYS, Reach, key_of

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
_MOST_DIGITS = 10
_EVERY_KEY = _SCRIPTS | {"DEBUG", "SWAPDB"}
"""Listed only to recognise connections by them. A script may use keys that it does not declare."""
_ERASING_CLUSTER_COMMANDS = (b"RESET", b"FLUSHSLOT")

NAMES = READ_ONLY | _FIRST_ARGUMENT | _ANY_ARGUMENT | _EVERY_KEY


def reach_of(name: str, words: Sequence[bytes]) -> list[Reach]:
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


def _list_named_keys(name: str, words: Sequence[bytes]) -> Sequence[bytes]:
    """Return the keys that a script declares. Any argument of a command that is not known may be a key."""
    if name not in _EVERY_KEY:
        return words
    if name in _SCRIPTS and len(words) > 1 and words[1].isdigit() and len(words[1]) < _MOST_DIGITS:
        return words[2 : 2 + int(words[1])]  # after the script and the number of its keys
    return ()
