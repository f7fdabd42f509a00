"""A new leader has an acknowledged entry in its log, and has not yet applied it. It must not act on its old state."""

from concurrent.futures import ThreadPoolExecutor, wait

from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import Occurrence, lacks_message_rules
from raftmon.testing import NotSetUp

UNSETTLED_S = 1.0
"""How long the new leader has a request before it may commit."""

pytestmark = mark_event("new leader", lacks_message_rules, features=["leases", "authentication"])


def test_withdrawal_binds_a_new_leader(cluster, monitor, feature):
    def change(crossing):
        crossing.change_everywhere()
        return Occurrence(crossing.find_leader(), "a change")

    def elect_before_commit(crossing):
        old = crossing.find_leader()
        index = crossing.applied_index(old)
        with ThreadPoolExecutor(1) as pool, monitor.rule(f"source {old} commit > {index} drop"):
            crossing.feature.withdraw(crossing.host(old))
            with monitor.rule("MsgAppResp drop"):
                cluster.isolate(old, "reject")
                new = crossing.find_leader(but=old)
                use = pool.submit(crossing.feature.use_withdrawn, crossing.host(new))
                wait([use], UNSETTLED_S)
                was_behind = crossing.applied_index(new) <= index
            cluster.heal()

        use.result()
        if not was_behind:
            raise NotSetUp(f"{new} had applied the withdrawal when it took over")
        return Occurrence(new, f"{new} took over before it knew of a commit")

    cross(cluster, feature, change, elect_before_commit)
