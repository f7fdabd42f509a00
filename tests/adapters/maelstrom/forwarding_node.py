"""A lin-kv node without replication: n1 has the data, n2 forwards to it, and n3 refuses."""

import json
import sys


def execute(store, request):
    key = request["key"]
    assert isinstance(key, int)
    if request["type"] != "write" and key not in store:
        return {"type": "error", "code": 20}
    if request["type"] == "read":
        return {"type": "read_ok", "value": store[key]}
    if request["type"] == "cas" and store[key] != request["from"]:
        return {"type": "error", "code": 22}
    store[key] = request.get("value", request.get("to"))
    return {"type": f"{request['type']}_ok"}


def main():
    store = {}
    for message in map(json.loads, sys.stdin):
        request = message["body"]
        if request["type"] == "init":
            reply = {"type": "init_ok"}
        elif message["dest"] == "n1":
            reply = execute(store, request)
        elif message["dest"] == "n2":
            print(json.dumps({**message, "dest": "n1"}))
            continue
        else:
            reply = {"type": "error", "code": 11}

        reply["in_reply_to"] = request["msg_id"]
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}))


if __name__ == "__main__":
    main()
