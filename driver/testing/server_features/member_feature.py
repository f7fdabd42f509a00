"""The feature ``members``, for any system with the capabilities Members and Learners."""

from __future__ import annotations

import time
from collections.abc import Callable

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Members
from raftmon.driver.run.cluster.members import LEARNER, VOTER, read_roles
from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.run.faults.membership import MemberChanges
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.server_features.features import (
    REQUEST_S,
    Feature,
    Occurrence,
    await_response,
    await_result,
    scale_limit_s,
)
from raftmon.setup.topology import Host
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import until

_LAG_S = 10.0
"""How long a node that serves may list other members than those that were acknowledged."""
_NEW_ID_S = 1.0
"""etcd derives a member's ID from its address and the time in seconds, and refuses the ID of a removed member."""


class MemberFeature(Feature):
    """One spare joins as a learner, is promoted and leaves. Another is added as a learner, never starts, and leaves."""

    def __init__(self, cluster: TestCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._system = cluster.inner.capability(Members)
        self._changes = MemberChanges(cluster.inner)
        self._joiner, self._absentee = cluster.inner.topology.spares
        self._roles = dict.fromkeys(cluster.nodes, VOTER)
        self._added_s = 0.0

    def prepare(self, through: Host) -> None:
        """Start a learner."""
        joiner = self._joiner
        self._request(lambda: self._changes.add(joiner.name, learner=True))
        self._roles[joiner.name] = LEARNER
        await_result(self.cluster, lambda: joiner.name in self._system.members(through, REQUEST_S), "no learner joined")

    def change(self, through: Host, number: int) -> None:
        """Promote the learner and add another, or remove both."""
        joiner, absentee = self._joiner, self._absentee
        if number == 0:
            # The system refuses until the learner has caught up.
            await_result(self.cluster, lambda: self._promote(through), f"{joiner.name} was not promoted")
            self._request(lambda: self._system.add_learner(through, absentee, REQUEST_S))
            self._added_s = time.monotonic()
            self._roles |= {joiner.name: VOTER, absentee.name: LEARNER}
            return

        for spare in (absentee, joiner):
            self._request(lambda spare=spare: self._system.remove_member(through, spare, REQUEST_S))  # type: ignore[misc]
            del self._roles[spare.name]
        self.cluster.inner.kill(joiner.name)

    def _promote(self, through: Host) -> bool:
        try:
            self._system.promote(through, self._joiner, REQUEST_S)
        except Indefinite as error:
            raise NotSetUp(f"a promotion got no response: {error}") from error
        return True

    @staticmethod
    def _request(send: Callable[[], None]) -> None:
        try:
            send()
        except (Definite, Indefinite, Unavailable) as error:
            raise NotSetUp(f"the members could not be changed: {error}") from error

    def check(self, occurrence: Occurrence) -> None:
        """Require that every node lists the acknowledged members, with their roles."""
        lag_s = scale_limit_s(self.cluster, _LAG_S)
        for node in self.cluster.inner.topology.nodes:
            until(lambda node=node: self._read_roles(node) == self._roles, lag_s)  # type: ignore[misc]
            if (roles := self._read_roles(node)) != self._roles:
                listed, expected = _describe(roles), _describe(self._roles)
                raise Anomaly("members", f"{node.name} lists the members {listed}, but they are {expected}")

    def _read_roles(self, node: Host) -> dict[str, str]:
        return await_response(
            self.cluster, lambda: read_roles(self._system, node), f"{node.name} did not list the members"
        )

    def conclude(self, occurrence: Occurrence) -> str:
        """Add a removed member again through the node, which a stale list of members would prevent."""
        node = self.cluster.inner.topology.host(occurrence.node)
        time.sleep(max(0.0, self._added_s + _NEW_ID_S - time.monotonic()))
        self._request(lambda: self._system.add_learner(node, self._absentee, REQUEST_S))
        self._roles[self._absentee.name] = LEARNER
        self.check(occurrence)

        self._request(lambda: self._system.remove_member(node, self._absentee, REQUEST_S))
        del self._roles[self._absentee.name]
        self.check(occurrence)
        return "a learner promoted, one added, both removed"


def _describe(roles: dict[str, str]) -> str:
    return ", ".join(node if role == VOTER else f"{node} ({role})" for node, role in sort_numerically(roles.items()))
