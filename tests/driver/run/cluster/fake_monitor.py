"""A monitor without packets. A test says what its rules have done."""

import threading
from dataclasses import asdict

from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError
from tests.support.counters import complete_counters


class FakeMonitor:
    """Replaces ``MonitorClient``. ``lines`` has the text of each rule in force, which is empty for Python."""

    def __init__(self):
        self.lines = {}
        self.owners = {}
        self.counts = {}
        self.counters = {"links": {"n1->n2": 1, "n1->n3": 1}, "library": "", "fault_links": {}, "message_rules": []}
        self.held_messages = []
        self.began_ns = None
        self.is_setting_up = False
        self.was_lifted = threading.Event()
        self.signals = NodeSignals(possible=True, on_act=lambda _act: None)
        self._lifted = {}

    def put(self, name, line, owner=RuleOwner.USER):
        """Put a rule in force, and return its name, which differs if ``name`` is taken."""
        if name in self.lines:
            name += "-2"
        self.lines[name] = line
        self.counts[name] = {"packets": 0, "hits": 0}
        if owner is not RuleOwner.USER:
            self.owners[name] = owner
        return name

    def hit(self, name):
        """Let a rule act, and return whether it is in force."""
        self.counts[name]["hits"] += name in self.lines
        return name in self.lines

    def add_all(self, items, owner, _fault_id=""):
        return [self.put(item["name"], item["rule"], owner) for item in items]

    def remove(self, name):
        if self.lines.pop(name, None) is None:
            raise InputError(f"unknown rule {name!r}")

    def lift(self, keep):
        self._lifted = {name: self.lines.pop(name) for name in list(self.lines) if name not in keep}
        self.was_lifted.set()
        return [{"name": name, "rule": line} for name, line in self._lifted.items()]

    def restore(self):
        self.lines.update(self._lifted)

    def rules(self):
        return [
            {"name": name, "rule": line} if line else {"name": name, "script": "mine.py"}
            for name, line in self.lines.items()
        ]

    def stats(self):
        rules = {name: {**counts, "removed": name not in self.lines} for name, counts in self.counts.items()}
        acts = [asdict(act) for act in self.signals.summarize_acts()]
        return complete_counters({"rules": rules, "rule_owners": self.owners, "node_acts": acts, **self.counters})

    def windows(self):
        return {}

    def triggers(self):
        return []

    def switch_set_up(self, *, on):
        self.is_setting_up = on

    def held(self):
        return self.held_messages

    def begin(self, at_ns):
        self.began_ns = at_ns

    def node(self, name, pid, started):
        self.signals.know(name, pid, started)

    def keep_paused(self, node, *, on):
        self.signals.keep_paused(node, on=on)

    def take_acts(self):
        return asdict(self.signals.take_acts())


class FakeMonitorProcess:
    """Replaces ``MonitorProcess``, and appends its start and its end to ``steps``."""

    def __init__(self, monitor, steps, options, on_death):
        self.decoding = None
        self.unshown_lines = []
        self._monitor = monitor
        self._steps = steps
        self._options = options
        self._on_death = on_death
        self._failure = None

    def launch(self, _topology, system, *, tls, codecs):
        self.decoding = (system, tls, codecs)
        self._steps.append("monitor up")

    def wait_until_ready(self):
        for line in self._options.rules:
            name, _, rule = line.partition(": ")
            self._monitor.put(name, rule, RuleOwner.SETUP if name in self._options.setup_rules else RuleOwner.USER)
        return self._monitor

    def show_new_lines(self):
        while self.unshown_lines:
            self.show(self.unshown_lines.pop(0))

    def die(self):
        self._failure = "the monitor has died"
        self._on_death()

    def why_died(self, _error):
        return self._failure

    def stop(self):
        self._failure = None
        if self.decoding is not None:
            self._steps.append("monitor down")
