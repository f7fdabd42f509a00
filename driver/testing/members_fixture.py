"""``cluster.members``: changes of a test's cluster's members."""

from __future__ import annotations

from raftmon.driver.run.faults.membership import JOIN_S, MemberChanges
from raftmon.driver.testing.client_host import stays_on_router
from raftmon.driver.testing.hosts import HasRoles, resolve_host


@stays_on_router()
class TestMembers(MemberChanges):
    """``cluster.members``: adds and removes members. The marker's ``spares=1`` gives a cluster of three the host n4."""

    __test__ = False

    def __init__(self, cluster: HasRoles) -> None:
        super().__init__(cluster.inner)
        self._cluster = cluster

    def names(self, but: str = "") -> list[str]:
        """Return the names of the members, as reported by a node other than ``but``."""
        return super().names("" if but == "" else resolve_host(self._cluster, "members.names", but))

    def roles(self) -> dict[str, str]:
        """Return ``voter`` or ``learner`` for each member, by node."""
        return super().roles()

    def add(self, node: str, *, learner: bool = False, start: bool = True) -> None:
        """Add a node, as a ``learner`` without a vote. It starts with an empty disk.

        If ``start`` is false, it stays down until ``cluster.start``.
        """
        super().add(resolve_host(self._cluster, "members.add", node), learner=learner, start=start)

    def promote(self, node: str, timeout_s: float = JOIN_S) -> None:
        """Make a learner a voter, as soon as the system allows it."""
        super().promote(resolve_host(self._cluster, "members.promote", node), timeout_s)

    def remove(self, node: str) -> None:
        """Remove a node from the members, and kill it."""
        super().remove(resolve_host(self._cluster, "members.remove", node))
