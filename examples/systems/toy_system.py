"""A Raft of one's own in raftmon, read and ruled like etcd: its server is toy_raft.py, its codec my_codec.py.

raftmon run --system examples/systems/toy_system.py --codec examples/codecs/my_codec.py
raftmon run --system … --codec … --rule 'MsgVoteResp drop 20%'
"""

import sys
from pathlib import Path

from raftmon.systems import Definite, Leadership, LineClient, NodeCommand, RaftTraits, Row

PORT = 7000
SERVER = Path(__file__).with_name("toy_raft.py")
OUTCOMES = (Row("NO_LEADER", "", True, "the node had not passed the request on"),)


class ToySystem:
    name = "my-raft"
    client_port = PORT
    raft_traits = RaftTraits(election_timeout_s=(0.4, 0.8), append_entries=32)  # for `raftmon test raft`

    def command(self, node, topology, folder):
        """How to start one node: its peers are known under their presented addresses."""
        others = [other for other in topology.nodes if other != node]
        peers = [f"{one.name}={one.presented}" for one in (node, *others)]
        data = folder / "data"
        return NodeCommand((sys.executable, str(SERVER), node.address, str(data), *peers), data, {})

    def ready(self, node, topology, timeout_s):
        """Ask the node itself."""
        client = self.connect(node, timeout_s)
        try:
            client.read("ready")
            return True
        except Definite:
            return False
        finally:
            client.close()

    def connect(self, node, timeout_s):
        """A client for one thread."""
        return LineClient((node.address, PORT), timeout_s, OUTCOMES)

    def leadership(self, node, timeout_s):
        """A capability: faults that look for the leader find it, and its term."""
        status = self._ask(node, "status", timeout_s)
        return Leadership(leads=status["leads"], term=status["term"])

    def applied_index(self, node, timeout_s):
        """With ``contents``, the capability Inspect: raftmon can compare the nodes' stores."""
        try:
            return self._ask(node, "status", timeout_s)["applied"]
        except Definite:
            return None

    def contents(self, node, limit, timeout_s, after=""):
        """Return a page of the node's own store. Keys have no revisions."""
        values = self._ask(node, "contents", timeout_s)["values"]
        keys = sorted(key for key in values if key > after)
        return {key: [0, values[key]] for key in keys[:limit]}

    def _ask(self, node, operation, timeout_s):
        client = self.connect(node, timeout_s)
        try:
            return client.ask({"op": operation}, read=True)
        finally:
            client.close()
