"""A follower's lag is the committed entries that it has not acknowledged."""

from raftmon.driver.analysis.messages.lag import measure_lag
from tests.driver.analysis.messages.recordings import acknowledge, announce, record


def test_a_slow_follower_a_silent_one_and_one_that_keeps_up(tmp_path):
    connection = record(
        tmp_path,
        *(announce("n1", follower, 2, 1000) for follower in ("n2", "n3", "n4")),
        acknowledge("n2", "n1", 2, 1010),
        announce("n1", "n2", 2, 1010),
        acknowledge("n2", "n1", 2, 1050),
        announce("n1", "n2", 2, 1050),
        acknowledge("n3", "n1", 2, 1050),
        announce("n1", "n3", 2, 1050),
    )
    lag = {row["node"]: (row["entries"]["max"], row["longest_ms"], row["at_end"]) for row in measure_lag(connection, 0)}
    assert lag == {"n2": (0, 0, 0), "n3": (50, 3, 0), "n4": (50, 4, 50)}


def test_a_new_epoch_in_the_index_is_not_a_lag_of_billions(tmp_path):
    old_entry = (1 << 32) + 7
    new_entry = (2 << 32) + 1
    connection = record(tmp_path, acknowledge("n2", "n1", 1, old_entry), announce("n1", "n2", 2, new_entry))
    assert [row["at_end"] for row in measure_lag(connection, 0)] == [1]


def test_responses_without_an_index_give_no_lag(tmp_path):
    connection = record(tmp_path, announce("n1", "n2", 2, 1), acknowledge("n2", "n1", 2, 0), announce("n1", "n2", 2, 9))
    assert measure_lag(connection, 0) == []


def test_a_follower_whose_link_is_not_in_the_capture_is_not_behind(tmp_path):
    seen_by_n3 = (announce("n2", "n3", 2, 5), acknowledge("n3", "n1", 3, 9), announce("n1", "n3", 3, 9))
    assert [row["node"] for row in measure_lag(record(tmp_path, *seen_by_n3, capture="n3.pcap"), 0)] == ["n3"]
