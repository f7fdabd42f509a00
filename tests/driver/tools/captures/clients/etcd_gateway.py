"""Clients of etcd's JSON gateway: ``python etcd_gateway.py SECONDS``, with the nodes in RAFTMON_ENDPOINTS."""

from __future__ import annotations

import base64
import http.client
import json
import os
import random
import sys
import threading
import time


def packed(text):
    return base64.b64encode(text.encode()).decode()


def work(number, endpoint, until):
    chance, connection = random.Random(number), http.client.HTTPConnection(endpoint, timeout=5)

    def ask(name, **content):
        connection.request("POST", f"/v3/kv/{name}", json.dumps(content))
        return json.loads(connection.getresponse().read())

    count = 0
    while time.monotonic() < until:
        count += 1
        key, value = packed(f"k{chance.randrange(4)}"), packed(f"{number}-{count}")
        kind = chance.random()
        if kind < 0.3:
            ask("put", key=key, value=value)
        elif kind < 0.5:
            found = ask("range", key=key, serializable=chance.random() < 0.3).get("kvs")
            condition = (
                {"key": key, "target": "MOD", "modRevision": found[0]["mod_revision"]}
                if found
                else {"key": key, "target": "CREATE", "create_revision": "0"}
            )
            ask("txn", compare=[condition], success=[{"requestPut": {"key": key, "value": value}}])
        elif kind < 0.55:
            ask("deleterange", key=key)
        else:
            ask("range", key=key)


endpoints = os.environ["RAFTMON_ENDPOINTS"].replace("http://", "").split(",")
end = time.monotonic() + float(sys.argv[1])
threads = [threading.Thread(target=work, args=(n, endpoints[n % len(endpoints)], end)) for n in range(5)]
for one in threads:
    one.start()
for one in threads:
    one.join()
