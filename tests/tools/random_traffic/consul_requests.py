"""Draws requests from the parameters and verbs in Consul's API documentation. The server publishes no list."""

from __future__ import annotations

import base64
import http.client
import json
from urllib.parse import urlencode

from tests.tools.random_traffic.client import KEYS, VALUES

_PARAMETERS = {
    "GET": ["recurse", "raw", "keys", "separator", "consistent", "stale", "dc"],
    "PUT": ["flags", "cas", "acquire", "release", "dc"],
    "DELETE": ["recurse", "cas", "dc"],
}
_VERBS = [
    "set",
    "cas",
    "lock",
    "unlock",
    "get",
    "get-tree",
    "check-index",
    "check-session",
    "check-not-exists",
    "delete",
    "delete-tree",
    "delete-cas",
]


class RandomClient:
    """One connection, with a session whose end deletes its keys."""

    def __init__(self, endpoint, chance):
        self._chance = chance
        self._connection = http.client.HTTPConnection(endpoint)
        self._index = 0
        self._datacenter = json.loads(self._send("GET", "catalog/datacenters"))[0]
        self._session = self._create_session()

    def _send(self, method, path, body=None):
        self._connection.request(method, f"/v1/{path}", body)
        response = self._connection.getresponse()
        self._index = int(response.getheader("X-Consul-Index", self._index))
        return response.read()

    def _create_session(self):
        self._send("PUT", "catalog/register", json.dumps({"Node": "holder", "Address": "127.0.0.1"}))
        settings = {"Node": "holder", "Checks": [], "NodeChecks": [], "Behavior": "delete", "LockDelay": "1ms"}
        return json.loads(self._send("PUT", "session/create", json.dumps(settings)))["ID"]

    def write(self, key, value):
        self._send("PUT", f"kv/{key}", value)
        self.read(key)  # shows that no session holds the key

    def read(self, key):
        self._send("GET", f"kv/{key}?consistent")

    def send_random(self):
        chance = self._chance
        kind = chance.choice([*_PARAMETERS, "PUT", "PUT", "txn", "txn", "session"])
        if kind == "session":
            self._send("PUT", f"session/destroy/{self._session}")
            self._session = self._create_session()
        elif kind == "txn":
            self._send("PUT", "txn", json.dumps([self._draw_operation() for _ in range(chance.randint(1, 3))]))
        else:
            values = {"cas": chance.choice([0, self._index]), "dc": self._datacenter}
            values |= dict.fromkeys(("acquire", "release"), self._session)
            query = urlencode({name: values.get(name, 1) for name in _PARAMETERS[kind] if chance.random() < 0.2})
            self._send(kind, f"kv/{chance.choice(KEYS)}?{query}", chance.choice(VALUES) if kind == "PUT" else None)
        self.read(chance.choice(KEYS))

    def _draw_operation(self):
        verb = self._chance.choice(_VERBS)
        operation = {
            "Verb": verb,
            "Key": self._chance.choice(KEYS),
            "Value": base64.b64encode(self._chance.choice(VALUES)).decode(),
            "Index": self._chance.choice([0, self._index]),
            "Session": self._session,
        }
        return {"KV": operation}
