from raftmon.driver.analysis.results.client_load import describe_stalls, describe_unsent
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.config import StoredSettings
from raftmon.setup.util.events import ClientsStalled, NodePaused, NodeResumed
from raftmon.setup.util.run_log import RunLog

SECOND = 10**9


def test_a_stall_disturbs_the_times_unless_a_fault_has_paused_those_clients():
    def describe(paused):
        stall = ClientsStalled(time_ns=3 * SECOND, host="c1", length_ns=2 * SECOND)
        pause = [NodePaused(time_ns=3 * SECOND, node=paused), NodeResumed(time_ns=5 * SECOND, node=paused)]
        return describe_stalls(RunLog([stall, *pause]), SECOND)

    assert describe("c1") == []
    assert describe("n1")[0].startswith("raftmon's own clients on c1 stalled for 2.0 s at 2.0 s")


def test_a_missed_rate_is_stated_with_what_to_change():
    counts = FleetStats(ok=1700, fail=40, info=9, unsent=4251)
    (busy,) = describe_unsent(counts, StoredSettings(rate=1000), is_disturbed=False)
    assert busy.startswith("only 1,749 of 6,000 planned operations were sent")
    assert "raise --clients," in busy
    (of_reckon,) = describe_unsent(
        counts, StoredSettings(rate=1000, name="reckon-etcd-simple-none"), is_disturbed=False
    )
    assert "raise --threads," in of_reckon

    (overloaded,) = describe_unsent(counts, StoredSettings(rate=1000), is_disturbed=True)
    assert "--clients" not in overloaded
    assert describe_unsent(FleetStats(ok=5990, unsent=10), StoredSettings(rate=1000), is_disturbed=False) == []
