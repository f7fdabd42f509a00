"""examples/my-raft without its bug, and with several Raft groups on the same nodes. A key's CRC chooses its group."""

import argparse
import http.client
import http.server
import json
import sys
import threading
import zlib
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3] / "examples" / "my-raft"))
import server as example

# Each group has its own elections and heartbeats. At the example's pace they can outrun a monitor that lacks CPU time.
example.ELECTION_S = (1.0, 2.0)
example.HEARTBEAT_S = 0.25
example.TICK_S = 0.05
example.CALL_S = 2.0

CLIENT_PORT = 8000
PORTS = {
    "field": lambda sender, receiver, group: CLIENT_PORT,
    "path": lambda sender, receiver, group: CLIENT_PORT,
    "port": lambda sender, receiver, group: 9000 + group,
    "port-of-node": lambda sender, receiver, group: 9000 + 10 * receiver + group,
    "port-of-sender": lambda sender, receiver, group: 9000 + sender,  # for one group
}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("number", type=int, help="this node's position among the hosts, from 1")
parser.add_argument("hosts", type=lambda text: text.split(","))
parser.add_argument("--groups", type=int, default=3)
parser.add_argument("--key-group", type=int, help="the group that has all keys")
parser.add_argument("--layout", choices=PORTS, default="field", help="where a message names its group")
parser.add_argument("--bug", choices=["stale-read", "early-ack", "vote-any-log", "commit-alone"])
parser.add_argument("--bug-group", type=int, default=2, help="the only group that has the bug")
options = parser.parse_args()
caller = threading.local()  # a thread calls one peer, and keeps its connection, which saves most packets


def call(peer, path, request):
    """Send a request to ``peer``, which is a node's number and a group."""
    receiver, group = peer
    port = PORTS[options.layout](options.number, receiver, group)
    if options.layout == "field":
        request = {"cluster_id": group, **request}
    elif options.layout == "path":
        path = f"/groups/{group}{path}"

    if not hasattr(caller, "connection"):
        caller.connection = http.client.HTTPConnection(options.hosts[receiver - 1], port, timeout=example.CALL_S)
    try:
        caller.connection.request("POST", path, json.dumps(request), {"Content-Type": "application/json"})
        return json.load(caller.connection.getresponse())
    except (OSError, ValueError, http.client.HTTPException):
        caller.connection.close()
        return None


class Group(example.Raft):
    def __init__(self, group):
        example.JOURNAL = Path(f"journal-{group}.jsonl")
        peers = [(node, group) for node in range(1, len(options.hosts) + 1) if node != options.number]
        super().__init__(f"n{options.number}", peers)
        self.bug = options.bug if group == options.bug_group else None

    def request_vote(self, request):
        is_up_to_date = (request["lastLogTerm"], request["lastLogIndex"]) >= (self.log[-1]["term"], self.last_index)
        may_win = is_up_to_date or self.bug == "vote-any-log"
        return super().request_vote({**request, "lastLogIndex": self.last_index if may_win else -1})

    def commit_replicated(self):
        if self.bug == "commit-alone":
            self.commit(self.last_index)
        super().commit_replicated()

    def execute(self, command):
        if self.role == "leader" and self.bug == "stale-read" and "value" not in command:
            return (200 if command["key"] in self.store else 404), {"value": self.store.get(command["key"])}
        if self.role == "leader" and self.bug == "early-ack" and "value" in command:
            self.append(command)
            return 200, {}
        return super().execute(command)


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def find_group(self, request):
        if "key" in request:
            return options.key_group or zlib.crc32(request["key"].encode()) % options.groups + 1
        if options.layout == "path":
            return int(self.path.split("/")[2])
        return request.get("cluster_id", self.server.group)

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        raft = self.server.groups[self.find_group(request)]
        status = 200
        with raft.changed:
            if self.path.endswith("/request-vote"):
                reply = raft.request_vote(request)
            elif self.path.endswith("/append-entries"):
                reply = raft.append_entries(request)
            else:
                status, reply = raft.execute(request)

        body = json.dumps(reply).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def listen(port, group, groups):
    listener = example.Server((options.hosts[options.number - 1], port), Handler)
    listener.group = group
    listener.groups = groups
    return listener


def main():
    example.call = call
    groups = {group: Group(group) for group in range(1, options.groups + 1)}
    senders = range(1, len(options.hosts) + 1)
    ports = {PORTS[options.layout](sender, options.number, group): group for group in groups for sender in senders}
    for port in ports.keys() - {CLIENT_PORT}:
        example.spawn(listen(port, ports[port], groups).serve_forever)
    for raft in groups.values():
        example.spawn(raft.watch_timer)
    listen(CLIENT_PORT, None, groups).serve_forever()


if __name__ == "__main__":
    main()
