"""An adapter whose nodes only sleep. A test sets their responses, and adds hooks and capabilities as attributes."""

from types import SimpleNamespace

from raftmon.adapters.base import NodeCommand
from raftmon.adapters.capabilities import Leadership

SLEEP = ["sleep", "600"]


class FakeSystem:
    """A node's environment shows how it was configured. ``ready_at_s`` is in virtual time."""

    name = "fake"

    def __init__(self, virtual_time):
        self.options = {}
        self.programs = {}
        self.beside = {}
        self.ready_at_s = {}
        self.leader = "n1"
        self.term = 1
        self.values = {}
        self._time = virtual_time

    def command(self, node, topology, folder):
        (folder / "data").mkdir(exist_ok=True)
        environment = {
            "PYTHONPATH": "library",
            "SERVER": self.options.get("server", "default"),
            "FLAGS": " ".join(self.options.get("server_flags", ())),
            "MEMBERS": " ".join(topology.node_names()),
            "STATE": "existing" if topology.established else "new",
        }
        return NodeCommand(self.programs.get(node.name, SLEEP), "data", environment, self.beside)

    def ready(self, node, topology, timeout_s):
        if self._time.elapsed_s >= self.ready_at_s.get(node.name, 0):
            return True
        self._time.sleep(timeout_s)
        return False

    def leadership(self, node, timeout_s):
        return Leadership(node.name == self.leader, self.term)

    def connect(self, node, timeout_s):
        return SimpleNamespace(read=self.values.get, write=self.values.__setitem__, close=lambda: None)

    def support_backups(self, initial_backup):
        """Add the capability ``Backups``. A restored node has the file ``origin``."""
        self.initial_backup = initial_backup
        self.save_backup = lambda *_: None
        self.restore_backup = self._restore_backup
        self.clear_keys = lambda *_: 2

    def _restore_backup(self, backup, node, topology, data, generation, flags):
        (data / "origin").write_text(f"{backup}, generation {generation}")
