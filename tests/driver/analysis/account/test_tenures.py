"""Without messages, as with TLS, the nodes' reports say who led until when."""

from raftmon.driver.analysis.account.tenures import list_reported_tenures
from raftmon.setup.util.events import Status
from raftmon.setup.util.run_log import RunLog

S = 10**9


def test_a_leader_that_reports_its_term_again_has_led_meanwhile():
    reports = [(0, "n1", "leader", 2), (2, "n1", "silent", 0), (3, "n1", "leader", 2), (9, "n1", "follower", 3)]
    reports.append((10, "n2", "leader", 3))
    log = RunLog(Status(time_ns=at_s * S, node=node, role=role, term=term) for at_s, node, role, term in reports)

    old, _ = list_reported_tenures(log, ["n1", "n2", "n3"], [])

    assert old.stop_ns == 9 * S
