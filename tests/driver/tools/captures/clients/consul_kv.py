"""Clients of Consul's key-value store: ``python consul_kv.py SECONDS``, with the nodes in RAFTMON_ENDPOINTS."""

from __future__ import annotations

import base64
import http.client
import json
import os
import random
import sys
import threading
import time


def work(number, endpoint, until):
    chance, connection = random.Random(number), http.client.HTTPConnection(endpoint, timeout=5)

    def ask(method, path, body=None):
        connection.request(method, f"/v1/{path}", body)
        answer = connection.getresponse()
        content = answer.read()
        return json.loads(content) if answer.status == 200 else None

    count = 0
    while time.monotonic() < until:
        count += 1
        key, value, kind = f"app/k{chance.randrange(4)}", f"{number}-{count}", chance.random()
        if kind < 0.3:
            ask("PUT", f"kv/{key}", value)
        elif kind < 0.5:
            found = ask("GET", f"kv/{key}?consistent")
            ask("PUT", f"kv/{key}?cas={found[0]['ModifyIndex'] if found else 0}", value)
        elif kind < 0.55:
            ask("DELETE", f"kv/{key}")
        elif kind < 0.65:
            packed = base64.b64encode(value.encode()).decode()
            ask("PUT", "txn", json.dumps([{"KV": {"Verb": "set", "Key": key, "Value": packed}}]))
        else:
            ask("GET", f"kv/{key}{chance.choice(('?consistent', '?stale', ''))}")


endpoints = os.environ["RAFTMON_ENDPOINTS"].split(",")
end = time.monotonic() + float(sys.argv[1])
threads = [threading.Thread(target=work, args=(n, endpoints[n % len(endpoints)], end)) for n in range(5)]
for one in threads:
    one.start()
for one in threads:
    one.join()
