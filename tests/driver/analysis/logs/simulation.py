"""A small Raft on a bad network, whose true logs are known at each step."""

import random
from dataclasses import dataclass, field

_EMPTY = {
    "term": 0, "log_term": 0, "index": 0, "commit": 0, "entries": 0, "last_index": None, "operations": (), "group": "",
    "reject": False, "reject_hint": 0, "snapshot_index": None, "snapshot_term": None, "context": None, "action": None,
    "arrival": None, "late_ms": None,
}  # fmt: skip


def make_message(kind, source, target, term, at_ms=0, entries=(), **fields):
    """Return a message as listings have it. ``entries`` are the terms of those after ``index``."""
    first = fields.get("index", 0) + 1
    operation = {"op": "noop", "key": None, "value": None, "request": None, "detail": None, "member": None}
    operations = [operation | {"term": each, "index": index} for index, each in enumerate(entries, first)]
    content = {"entries": len(entries), "operations": operations, "last_index": first + len(entries) - 1}
    head = {"kind": kind, "from": source, "to": target, "term": term, "time_ns": round(at_ms * 1e6)}
    return _EMPTY | head | (content if entries else {}) | fields


@dataclass
class Server:
    name: str
    term: int = 1
    role: str = "follower"
    log: list = field(default_factory=lambda: [1])
    commit: int = 0
    voted_term: int = 0
    votes: set = field(default_factory=set)
    matches: dict = field(default_factory=dict)


class Simulation:
    """Each link keeps its order. ``sent`` has all messages, also the lost ones."""

    def __init__(self, seed, size=3):
        self.random = random.Random(seed)
        self.servers = {f"n{number}": Server(f"n{number}") for number in range(1, size + 1)}
        self.links = {}
        self.sent = []

    def send(self, kind, server, target, carried=None, **fields):
        message = make_message(kind, server.name, target, server.term, len(self.sent), **fields)
        if self.random.random() < 0.2:
            message["arrival"] = "lost"
        else:
            self.links.setdefault((server.name, target), []).append((message, carried))
        self.sent.append(message)

    def step(self):
        server, other = self.random.sample(list(self.servers.values()), 2)
        waiting = [queue for queue in self.links.values() if queue]
        choice = self.random.random()
        if choice < 0.6 and waiting:
            self.receive(*self.random.choice(waiting).pop(0))
        elif server.role == "leader":
            self.lead(server, other.name)
        elif choice > 0.94:
            self.campaign(server)

    def campaign(self, server):
        server.term = server.voted_term = server.term + 1
        server.role, server.votes = "candidate", {server.name}
        for name in sorted(self.servers.keys() - {server.name}):
            self.send("MsgVote", server, name, index=len(server.log), log_term=server.log[-1])

    def lead(self, server, target):
        log, choice = server.log, self.random.random()
        if choice < 0.3:
            log.append(server.term)
        elif choice < 0.4:
            self.send("MsgHeartbeat", server, target, commit=min(server.commit, server.matches.get(target, 0)))
        elif choice < 0.45 and server.commit:
            snapshot = {"snapshot_index": server.commit, "snapshot_term": log[server.commit - 1]}
            self.send("MsgSnap", server, target, log[: server.commit], **snapshot)
        else:
            index = self.random.randint(max(len(log) - 4, 1), len(log))
            entries = log[index : index + self.random.randint(0, 4)]
            self.send(
                "MsgApp", server, target, index=index, log_term=log[index - 1], entries=entries, commit=server.commit
            )

    def receive(self, message, carried):
        server, source, kind = self.servers[message["to"]], message["from"], message["kind"]
        if message["term"] < server.term:
            return
        if message["term"] > server.term or kind in ("MsgApp", "MsgHeartbeat", "MsgSnap"):
            server.term, server.role = message["term"], "follower"

        if kind == "MsgVote":
            is_current = (message["log_term"], message["index"]) >= (server.log[-1], len(server.log))
            if is_current and server.voted_term < server.term:
                server.voted_term = server.term
                self.send("MsgVoteResp", server, source)
        elif kind == "MsgVoteResp" and server.role == "candidate":
            server.votes.add(source)
            if len(server.votes) > len(self.servers) / 2:
                server.role, server.matches = "leader", {}
                server.log.append(server.term)
                self.send("MsgHeartbeat", server, source)
        elif kind == "MsgHeartbeat":
            server.commit = max(server.commit, message["commit"])
            self.send("MsgHeartbeatResp", server, source)
        elif kind == "MsgSnap":
            if server.log[: len(carried)] != carried:
                server.log = list(carried)
            server.commit = max(server.commit, len(carried))
            self.send("MsgAppResp", server, source, index=len(carried))
        elif kind == "MsgApp":
            self.append(server, message)
        elif kind == "MsgAppResp" and server.role == "leader" and not message["reject"]:
            server.matches[source] = max(server.matches.get(source, 0), message["index"])
            matches = sorted([len(server.log), *server.matches.values()], reverse=True)[len(self.servers) // 2 :]
            if matches and server.log[matches[0] - 1] == server.term:
                server.commit = max(server.commit, matches[0])

    def append(self, server, message):
        index, log = message["index"], server.log
        if log[index - 1 : index] != [message["log_term"]]:
            self.send("MsgAppResp", server, message["from"], index=index, reject=True, reject_hint=len(log))
            return
        for entry in message["operations"]:
            index = entry["index"]
            if log[index - 1 : index] != [entry["term"]]:
                log[index - 1 :] = [entry["term"]]
        server.commit = max(server.commit, min(message["commit"], index))
        self.send("MsgAppResp", server, message["from"], index=index)
