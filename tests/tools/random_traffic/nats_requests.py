"""Draws requests from JetStream's API on streams, and from its headers. The server publishes no list."""

from __future__ import annotations

import asyncio
import contextlib
import json

import nats

from tests.tools.random_traffic.client import KEYS, VALUES

_HEADERS = {
    "KV-Operation": ["DEL", "PURGE"],
    "Nats-Rollup": ["sub", "all"],
    "Nats-Msg-Id": ["1", "2"],
    "Nats-Expected-Last-Subject-Sequence": ["0", "1"],
    "Nats-Expected-Stream": ["KV_random", "other"],
}
_SETTINGS = {"max_msgs_per_subject": [1, 3], "max_msgs": [-1, -1, 3], "max_age": [0, 0, 200_000_000]}


class RandomClient:
    """One connection and one bucket."""

    def __init__(self, endpoint, chance):
        self._chance = chance
        self._run = asyncio.new_event_loop().run_until_complete
        self._connection = self._run(nats.connect(endpoint))
        self._sequence = 1
        self._configure("CREATE", {})

    def _request(self, subject, body, headers=None):
        with contextlib.suppress(nats.errors.NoRespondersError):
            return self._run(self._connection.request(subject, body, timeout=60, headers=headers or None)).data

    def _api(self, name, options=None):
        self._request(f"$JS.API.{name}.KV_random", json.dumps(options).encode() if options else b"")

    def _configure(self, verb, settings):
        stream = {"name": "KV_random", "subjects": ["$KV.random.>"], "allow_rollup_hdrs": True, "allow_direct": True}
        self._api(f"STREAM.{verb}", stream | settings | {"storage": "memory"})
        self._is_limited = bool(settings)

    def write(self, key, value):
        if self._is_limited:
            self._configure("UPDATE", {})
        self._request(f"$KV.random.{key}", value)

    def read(self, key):
        self._api("STREAM.MSG.GET", {"last_by_subj": f"$KV.random.{key}"})

    def send_random(self):
        chance = self._chance
        subject = f"$KV.random.{chance.choice(KEYS)}"
        if chance.random() < 0.7:
            headers = {name: chance.choice(values) for name, values in _HEADERS.items() if chance.random() < 0.12}
            self._sequence = json.loads(self._request(subject, chance.choice(VALUES), headers) or "{}").get("seq") or 1
        else:
            self._send_to_api(subject)
        self.read(chance.choice(KEYS))

    def _send_to_api(self, subject):
        gets = [{"last_by_subj": subject}, {"last_by_subj": "$KV.random.*"}, {"seq": 1, "next_by_subj": subject}]
        options = {
            "STREAM.INFO": [None],
            "STREAM.DELETE": [None],
            "STREAM.PURGE": [None, {"filter": subject}, {"keep": 1}, {"seq": self._sequence}],
            "STREAM.MSG.DELETE": [{"seq": self._sequence}],
            "STREAM.MSG.GET": gets,
            "DIRECT.GET": gets,
        }
        name = self._chance.choice(list(options))
        self._api(name, self._chance.choice(options[name]))
        if name in ("STREAM.DELETE", "STREAM.INFO"):
            settings = {setting: self._chance.choice(values) for setting, values in _SETTINGS.items()}
            self._configure("CREATE" if name == "STREAM.DELETE" else "UPDATE", settings)
