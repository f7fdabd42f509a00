"""The fixture ``monitor``: the rules and counters of a test's monitor."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from raftmon.driver.testing.blocks import block
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.hosts import resolve_host
from raftmon.monitor.control.client import MonitorClient, Rule, read_counters
from raftmon.monitor.rules.sources import PythonRule, Subject, is_python
from raftmon.monitor.stored_counters import RuleOwner
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.mechanisms import Peers

_ADDING = ("add", "add-python", "set", "when")
_RELEASING = ("release", "remove", "set", "heal")


class TestMonitor(MonitorClient):
    """The fixture ``monitor``: rules and counters of the running monitor, over its own connection."""

    __test__ = False

    def __init__(self, cluster: TestCluster) -> None:
        if cluster.inner.monitor is None:
            raise RaftmonError("this cluster runs without the monitor")
        super().__init__(cluster.inner.folder.control_socket, "test")
        self._cluster = cluster

    def add(
        self,
        rule: Rule | PythonRule,
        *,
        match: str | None = None,
        on: Subject | None = None,
        options: Mapping[str, object] | None = None,
        optional: bool = False,
    ) -> str:
        name = super().add(rule, match=match, on=on, options=options, optional=optional)
        watched = {"script": True, "match": match} if match else None if is_python(rule) else rule
        self._cluster.activity.warnings.watch_rule(name, watched)
        return name

    def _ask(self, operation: str, **fields: Any) -> Any:
        frozen = self._cluster._frozen
        if frozen is None:
            return super()._ask(operation, **fields)

        with frozen.release_messages() if operation in _RELEASING else contextlib.nullcontext():
            result = super()._ask(operation, **fields)
        if operation in _ADDING:
            frozen.check_rules()
        return result

    def when(self, trigger: str, rule: Rule | None = None) -> str:
        name = super().when(trigger, rule)
        self._cluster.activity.warnings.watch_rule(name, None)
        return name

    def remove(self, name: str) -> None:
        super().remove(name)
        self._cluster.inner.show_rule_output()

    def variables(self, name: str) -> dict[str, Any]:
        variables = super().variables(name)
        self._allow_observing(name)
        return variables

    def notes(self, name: str) -> list[str]:
        notes = super().notes(name)
        self._allow_observing(name)
        return notes

    def _allow_observing(self, name: str) -> None:
        """Give no warning if a rule never acts, because the test has read what it saw. It must have been called."""
        for other, counts in read_counters(self).rules.items():
            if other in (name, f"{name}.message") and counts.packets:
                self._cluster.activity.warnings.observing_rules.add(other)

    def add_all(self, rules: Iterable[Rule], owner: RuleOwner = RuleOwner.USER, fault_id: str = "") -> list[str]:
        """Add several rules at once, between two packets. Return their names."""
        listed = list(rules)
        names = super().add_all(listed, owner, fault_id)
        for name, rule in zip(names, listed, strict=False):
            self._cluster.activity.warnings.watch_rule(name, rule)
        return names

    @block("monitor.rule")
    def rule(
        self,
        line: Rule | PythonRule,
        *,
        match: str | None = None,
        on: Subject | None = None,
        options: Mapping[str, object] | None = None,
        optional: bool = False,
    ) -> Iterator[str]:
        """Add a rule as ``add`` does, for the length of a ``with`` block, which gets its name."""
        name = self.add(line, match=match, on=on, options=options, optional=optional)
        try:
            yield name
        finally:
            with contextlib.suppress(InputError):  # the block has healed, replaced or removed the rule
                self.remove(name)

    def kill(self, node: str, name: str = "", peers: Peers | None = None) -> None:
        """Raise InputError, because a test kills its nodes with ``cluster.kill``."""
        raise InputError(f"monitor.kill works only in raftmon run: call cluster.kill({node!r})")

    def start(self, node: str) -> None:
        """Raise InputError, because a test starts its nodes with ``cluster.start``."""
        raise InputError(f"monitor.start works only in raftmon run: call cluster.start({node!r})")

    def deliver(self, message: int, to: str | None = None) -> dict[str, Any]:
        """Deliver a recorded message once more, to its receiver or to the node ``to``.

        All nodes involved must be running. ``message`` is its ``id`` in messages.sqlite. Returns ``message``, ``to``
        and ``text``, a description in one line.
        """
        return super().deliver(message, None if to is None else resolve_host(self._cluster, "monitor.deliver", to))
