import socket
import time

from raftmon.monitor.fidelity import describe_starvation
from raftmon.monitor.queue.loop import QueueCounters
from tests.monitor.live import until
from tests.support.counters import make_counters

TABLE = """    0  -4155      0 2 65531     5     6       98  1
    7   2119     12 2 65531     3     4      500  1
"""


def test_the_row_of_the_own_queue_is_read(tmp_path):
    (tmp_path / "table").write_text(TABLE)
    counters = QueueCounters({7: -1}, table=tmp_path / "table")
    counters.read()
    assert counters.as_dict() == {
        "drop_source": "proc",
        "queue_length": 12,
        "queue_length_most": 12,
        "queue_kernel_dropped": 3,
        "queue_user_dropped": 4,
        "queue_dropped_ns": counters.dropped_ns,
    }


def test_counts_stay_when_the_queue_is_gone(tmp_path):
    table = tmp_path / "table"
    table.write_text(TABLE)
    counters = QueueCounters({7: -1}, table=table)
    counters.read()
    table.write_text("")
    counters.read()
    assert counters.as_dict()["queue_user_dropped"] == 4


def test_only_a_wait_during_which_the_queue_dropped_packets_is_excused(tmp_path):
    table = tmp_path / "table"
    table.write_text(TABLE)
    counters = QueueCounters({7: -1}, table=table)
    counters.read()

    def describe_wait(text):
        began_ns = time.monotonic_ns()
        table.write_text(text)
        counters.read()
        return describe_starvation(make_counters(counters.as_dict()), began_ns, time.monotonic_ns())

    assert describe_wait(TABLE) == ""
    assert "queue was full, and dropped 12 packets" in describe_wait(TABLE.replace("  4  ", "  9  "))


def test_a_table_that_cannot_be_read_is_said_and_gives_no_counts(tmp_path):
    counters = QueueCounters({7: -1}, table=tmp_path / "missing")
    counters.read()
    assert counters.as_dict()["drop_source"] == "packet-ids"
    assert counters.as_dict()["queue_user_dropped"] is None


def test_where_the_table_is_closed_the_socket_tells_what_found_no_room_in_it(tmp_path):
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with ours, theirs:
        counters = QueueCounters({7: ours.fileno()}, tmp_path / "missing")
        counters.read()
        assert ours.fileno() >= 0  # still the caller's
    assert counters.as_dict() == {
        "drop_source": "socket",
        "queue_length": None,
        "queue_length_most": None,
        "queue_kernel_dropped": None,
        "queue_user_dropped": 0,
        "queue_dropped_ns": None,
    }


def test_the_drops_of_the_socket_count_once_however_often_they_are_read(tmp_path):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as full:
        full.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        full.bind(("127.0.0.1", 0))
        for _ in range(20):
            full.sendto(bytes(1000), full.getsockname())
        counters = QueueCounters({7: full.fileno()}, tmp_path / "missing")
        until(lambda: counters.read() or counters.user_dropped > 10)
        counters.read()

    assert counters.user_dropped < 20


def test_a_queue_that_is_not_in_the_table_has_lost_nothing(tmp_path):
    (tmp_path / "table").write_text(TABLE)
    counters = QueueCounters({8: -1}, table=tmp_path / "table")

    counters.read()

    counts = counters.as_dict()
    assert counts.pop("queue_dropped_ns") is None
    assert set(counts.values()) == {"proc", 0}


def test_the_losses_of_both_queues_are_added_up(tmp_path):
    (tmp_path / "table").write_text(TABLE)
    counters = QueueCounters({0: -1, 7: -1}, table=tmp_path / "table")
    counters.read()
    assert (counters.kernel_dropped, counters.user_dropped) == (8, 10)
