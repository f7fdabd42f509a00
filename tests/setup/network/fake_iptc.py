"""The part of python-iptables that raftmon uses. The real one needs a compiler and the legacy tables."""

from types import SimpleNamespace


class Rule:
    family = 4
    src = dst = None

    def __init__(self):
        self._match = SimpleNamespace(mark=None)

    def create_match(self, _name):
        return self._match

    def create_target(self, name):
        self._target = SimpleNamespace(name=name, queue_num=None)
        return self._target

    def __str__(self):
        options = {
            "-s": self.src,
            "-d": self.dst,
            "-m mark --mark": self._match.mark,
            "-j": self._target.name,
            "--queue-num": self._target.queue_num,
        }
        return " ".join(f"{option} {value}" for option, value in options.items() if value)


class Rule6(Rule):
    family = 6


class Chain:
    def __init__(self, table, name):
        self.name = name
        self._family = table.family
        self._rules = table.chains[name]

    def insert_rule(self, rule):
        assert rule.family == self._family
        self._rules.insert(0, str(rule))

    def delete_rule(self, rule):
        self._rules.remove(str(rule))

    def flush(self):
        self._rules.clear()


def make_iptc(kernel):
    """Return the module. ``kernel`` has the rules as text, by IP version and chain."""

    class Table:
        MANGLE = "mangle"
        family = 4

        def __init__(self, _name):
            self.chains = {}  # stale until ``refresh``

        def refresh(self):
            self.chains = kernel[self.family]

        def create_chain(self, name):
            self.chains[name] = []
            return Chain(self, name)

        def delete_chain(self, chain):
            assert not self.chains[chain.name], "the chain is not empty"
            del self.chains[chain.name]

    class Table6(Table):
        family = 6

    return SimpleNamespace(Table=Table, Table6=Table6, Chain=Chain, Rule=Rule, Rule6=Rule6)
