"""Draws commands and their options from the server's ``COMMAND DOCS``."""

from __future__ import annotations

import contextlib

import redis

from raftmon.adapters.redis.traffic_commands import ROWS
from tests.tools.random_traffic.client import KEYS, VALUES

# These reach other hosts, end the connection or its responses, or block.
_LEFT_OUT = {b"migrate", b"quit", b"hello", b"wait", b"waitaof", b"xread", b"xreadgroup"}
_LEFT_OUT_GROUPS = {b"server", b"cluster", b"pubsub", b"sentinel"}
_SERVER_COMMANDS = {b"flushall", b"flushdb", b"swapdb"}
_SCRIPTS = ["redis.call('set', 'a', '1')", "redis.call('pexpire', 'b', 2)", "redis.call('hset', 'ab', 'f', '1')"]


def _as_dict(pairs):
    return dict(zip(pairs[::2], pairs[1::2], strict=True))


class RandomClient:
    """Three connections for random commands, and one in its initial state."""

    def __init__(self, endpoint, chance):
        self._chance = chance
        self._plain, *self._connections = (
            redis.Connection(host=endpoint, protocol=2, socket_timeout=60) for _ in range(4)
        )
        self._commands = {}
        for name, pairs in sorted(_as_dict(self._send(self._plain, "COMMAND", "DOCS")).items()):
            command = _as_dict(pairs)
            if name in _SERVER_COMMANDS or (name not in _LEFT_OUT and command[b"group"] not in _LEFT_OUT_GROUPS):
                self._commands[name.decode().upper()] = command.get(b"arguments", [])

    def _send(self, connection, *words):
        connection.send_command(*words)
        with contextlib.suppress(redis.ResponseError, redis.AuthenticationError):
            return connection.read_response(disconnect_on_error=False)

    def write(self, key, value):
        self._send(self._plain, "SET", key, value)

    def read(self, key):
        self._send(self._plain, "GET", key)

    def send_random(self):
        connection = self._chance.choice(self._connections)
        is_transaction = self._chance.random() < 0.1
        if is_transaction:
            self._send(connection, "MULTI")
        for names in (self._commands, ROWS, ["GET", "GET", "HGETALL", "EXISTS", "MGET"]):
            name = self._chance.choice(list(names))
            is_transaction |= name == "MULTI"
            self._send(connection, name, *self._draw_all(self._commands[name]))
        if is_transaction:
            self._send(connection, self._chance.choice(["EXEC", "EXEC", "DISCARD"]))

    def _draw_all(self, arguments):
        for argument in map(_as_dict, arguments):
            flags = argument.get(b"flags", [])
            if b"optional" not in flags or self._chance.random() < 0.4:
                if b"token" in argument:
                    yield argument[b"token"]
                for _ in range(self._chance.randint(1, 2) if b"multiple" in flags else 1):
                    yield from self._draw(argument)

    def _draw(self, argument):
        kind = argument[b"type"]
        by_name = {b"timeout": ["0.001"], b"script": _SCRIPTS, b"field": ["f", "g"], b"operation": ["OR", "NOT"]}
        by_kind = {b"key": KEYS, b"string": VALUES, b"pattern": ["*"]}
        if kind == b"block":
            yield from self._draw_all(argument[b"arguments"])
        elif kind == b"oneof":
            yield from self._draw_all([self._chance.choice(argument[b"arguments"])])
        elif kind != b"pure-token":
            yield self._chance.choice(by_name.get(argument[b"name"]) or by_kind.get(kind, [-1, 0, 1, 1, 2]))
