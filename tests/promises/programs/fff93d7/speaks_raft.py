"""A system of one's own on HashiCorp's Raft library: raftmon reads its messages, and its entries by CODEC.

The server is raftkv, which `raftmon servers install hashicorp-raft` builds; `raftmon servers` says where it is. Try it:

    cd examples/systems
    raftmon run --system speaks_raft.py --server PATH --codec speaks_raft.py --rule 'AppendEntries drop 5%'
"""

import json

from raftmon.codecs import LoggedOperation, with_entries
from raftmon.systems import LineClient, NodeCommand, Options, Row, ask_until

CLIENTS, PEERS = 7002, 7001
TIMES = {"election_ms": 1000, "heartbeat_ms": 1000, "snapshot_interval_ms": 120_000, "snapshot_threshold": 8192}
OUTCOMES = [Row(code, "", True, "refused") for code in ("NO_LEADER", "NOT_LEADER", "NOT_QUEUED", "TRANSFERRING")]


class SpeaksRaft:
    name = "speaks-raft"
    speaks = "hashicorp-raft"
    client_port = CLIENTS

    def __init__(self, given=None):
        options = Options(self.name, given)
        self.server = options.text("server", "raftkv")
        options.done()

    def command(self, node, topology, folder):
        peers = {one.name: f"{one.presented}:{PEERS}" for one in topology.nodes}
        settings = {"name": node.name, "folder": str(folder / "data"), "peers": peers, "advertise": peers[node.name],
                    "bind": f"{node.address}:{PEERS}", "serve": f"{node.address}:{CLIENTS}", **TIMES}  # fmt: skip
        (folder / "settings.json").write_text(json.dumps(settings))
        return NodeCommand((self.server, folder / "settings.json"), folder / "data")

    def ready(self, node, topology, timeout_s):
        return ask_until(lambda left_s: self.connect(node, left_s).read("ready") is None, timeout_s, 0.1)

    def connect(self, node, timeout_s):
        return LineClient((node.address, CLIENTS), timeout_s, OUTCOMES)


def operations(kind, data):
    """What an entry does: the hook by which raftmon compares the log with what clients were told."""
    if kind != 0:  # not the system's own entry but one of the library
        return None
    entry = json.loads(data)
    value = json.dumps(entry.get("new", entry.get("value"))).encode()
    effect = {"write": "write", "cas": "conditional"}.get(entry["op"], "none")
    return [LoggedOperation(entry["op"], entry.get("key", "").encode(), value, effect=effect)]


CODEC = with_entries("hashicorp-raft", operations, name=SpeaksRaft.name)
