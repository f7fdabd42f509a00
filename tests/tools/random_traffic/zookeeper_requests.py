"""Draws ZooKeeper's requests on nodes, alone and in a multi. The server publishes no list."""

from __future__ import annotations

import contextlib

from kazoo.client import KazooClient
from kazoo.exceptions import ZookeeperError
from kazoo.security import OPEN_ACL_UNSAFE

from tests.tools.random_traffic.client import KEYS, VALUES

_PATHS = [f"/{key}" for key in (*KEYS, "a/b", "a/b0000000000")]


class RandomClient:
    """One session at a time."""

    def __init__(self, endpoint, chance):
        self._chance = chance
        self._client = KazooClient(endpoint, timeout=60)
        self._client.start(60)

    def write(self, key, value):
        self._client.create(f"/{key}", value)

    def read(self, key):
        self._client.sync("/")
        with contextlib.suppress(ZookeeperError):
            self._client.get(f"/{key}")

    def send_random(self):
        client = self._client
        path = self._chance.choice(_PATHS)
        others = [
            lambda: client.exists(path),
            lambda: client.get_children(path, include_data=self._chance.random() < 0.5),
            lambda: client.get_acls(path),
            lambda: client.set_acls(path, OPEN_ACL_UNSAFE),
            lambda: client.create(path, b"1", include_data=True),
            self._change_session,
        ]
        requests = [self._chance.choice(others), self._send_multi, lambda: self._change(client, client.set)]
        with contextlib.suppress(ZookeeperError):
            self._chance.choice(requests)()
        self.read(path[1:])

    def _change_session(self):
        self._client.stop()
        self._client.start(60)

    def _send_multi(self):
        multi = self._client.transaction()
        if self._chance.random() < 0.3:
            multi.check(self._chance.choice(_PATHS), 0)
        for _ in range(self._chance.randint(1, 3)):
            self._change(multi, multi.set_data)
        multi.commit()

    def _change(self, target, set_data):
        chance = self._chance
        path = chance.choice(_PATHS)
        value = chance.choice([*VALUES, None, None] if target is self._client else VALUES)
        version = chance.choice([-1, -1, 0, 1])
        changes = [
            lambda: target.create(path, value, ephemeral=chance.random() < 0.3, sequence=chance.random() < 0.2),
            lambda: set_data(path, value, version),
            lambda: target.delete(path, version),
        ]
        chance.choice(changes)()
