"""Writes and reads keys and values that are not short words, through etcd's gateway at RAFTMON_ENDPOINTS."""

from __future__ import annotations

import base64
import http.client
import json
import os

connection = http.client.HTTPConnection(os.environ["RAFTMON_ENDPOINTS"].split(",")[0])


def call(method, **fields):
    body = {name: base64.b64encode(content).decode() for name, content in fields.items()}
    connection.request("POST", f"/v3/kv/{method}", json.dumps(body))
    connection.getresponse().read()


for key in (b"a\x01", b"\xff", "é".encode(), b"k" * 300):
    for value in (b'{"a": 1}', b"0.50", b"", b"\xff\xfe", b"x" * 100, b"x" * 3000):
        call("put", key=key, value=value)
        call("range", key=key)
