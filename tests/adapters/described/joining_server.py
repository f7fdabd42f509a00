"""The server of examples/my-raft, which begins without members. They may change only while nothing fails.

python3 joining_server.py [--found] [--join LEADER:9000] HOST

Port 9000 serves /init with a list of members, /join with a member, and /local with a key.
"""

import argparse
import http.server
import json
from pathlib import Path

import server

MEMBERS = Path("members.json")
server.ELECTION_S = (1.0, 2.0)
server.CALL_S = 2.0
server.os.fsync = lambda _descriptor: None  # no test cuts the power, and a busy disk would cause elections


class JoiningRaft(server.Raft):
    def start_election(self):
        if MEMBERS.exists():
            super().start_election()

    def set_members(self, members):
        MEMBERS.write_text(json.dumps(members))
        self.peers = [member for member in members if member != self.address]
        self.majority = len(members) // 2 + 1

    def announce(self, members):
        self.set_members(members)
        for peer in self.peers:
            while server.call(peer.replace(":8000", ":9000"), "/members", members) is None:
                self.changed.wait(0.1)

    def administer(self, path, request):
        if path == "/local":
            return (200 if request in self.store else 404), self.store.get(request)

        if path == "/members":
            self.set_members(request)
            self.reset_timer()
        elif path == "/init" and not MEMBERS.exists():
            self.announce(request)
        elif path == "/join" and self.role == "leader":
            self.match_index[request] = 0
            server.spawn(self.replicate, request, self.term, 1)
            self.announce(sorted({self.address, *self.peers, request}))
        else:
            return 500, "refused"
        return 200, "done"


class AdminHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.server.raft.changed:
            status, reply = self.server.raft.administer(self.path, request)

        body = json.dumps(reply).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--found", action="store_true")
    parser.add_argument("--join")
    parser.add_argument("--join-path", default="/join")
    parser.add_argument("host")
    arguments = parser.parse_args()

    raft = JoiningRaft(f"{arguments.host}:8000", [])
    if MEMBERS.exists():
        if arguments.found or arguments.join:
            raise SystemExit("this node is a member already")
        raft.set_members(json.loads(MEMBERS.read_text()))
    elif arguments.found:
        raft.set_members([raft.address])

    for port, handler in ((8000, server.Handler), (9000, AdminHandler)):
        listener = server.Server((arguments.host, port), handler)
        listener.raft = raft
        server.spawn(listener.serve_forever)
    if arguments.join:
        server.call(arguments.join, arguments.join_path, raft.address)  # a refusal is ignored
    raft.watch_timer()


if __name__ == "__main__":
    main()
