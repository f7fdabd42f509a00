"""To which rule the exception of a thread belongs."""

import contextlib
import threading

import pytest

from raftmon.monitor.rules.threads import ThreadFailures
from raftmon.setup.topology import Topology


class First:
    def fail(self):
        raise KeyError


def list_blamed(rule_files, target, *arguments):
    with contextlib.closing(ThreadFailures(rule_files)) as failures:
        thread = threading.Thread(target=target, args=arguments)
        thread.start()
        thread.join()
    return [rule for rule, _ in failures.take()]


@pytest.mark.parametrize(
    ("rule_files", "blamed"),
    [
        ({"a.First": __file__, "a.Second": __file__}, "a.First"),
        ({"old": __file__, "new": __file__, "other": "other.py"}, "new"),
        ({"a": "a.py", "b": "b.py"}, "a or b"),
    ],
)
def test_the_traceback_names_the_rule(rule_files, blamed):
    assert list_blamed(rule_files, First().fail) == [blamed]


def test_a_thread_of_raftmon_is_left_to_python(monkeypatch):
    reported = []
    monkeypatch.setattr(threading, "excepthook", reported.append)
    assert list_blamed({"a": __file__}, Topology.star, 0) == []
    assert len(reported) == 1
