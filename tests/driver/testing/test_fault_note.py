"""What a test's row says about the leaders before a fault, during it, and after the recovery."""

import pytest

from raftmon.driver.run.cluster.leadership import LeaderSeen
from raftmon.driver.testing.clients.load import FaultNote

WRITES = "11 writes acknowledged meanwhile"


@pytest.mark.parametrize(
    ("leaders", "text"),
    [
        ("n1:2 n1:2 n1:2", f"n1 stays leader, {WRITES}"),
        ("n1:2 n2:3 n2:3", f"term 2 -> 3, {WRITES}"),
        ("n1:2 n2:3 -", f"term 2 -> 3, {WRITES}"),
        ("n1:2 n1:2 n1:8", f"term 2 -> 8, {WRITES}, n1 deposed after the heal"),
        ("n1:2 n2:3 n3:6", f"term 2 -> 6, {WRITES}, n2 deposed after the heal"),
        ("n1:2 - n2:3", f"no leader, then term 2 -> 3, {WRITES}"),
        ("n1:2 - -", f"no leader, {WRITES}"),
        ("n1:2 n2:0 n2:3", f"term 2 -> 3, {WRITES}"),
        ("n1:2 n2:0 n2:0", f"leader n1 -> n2, {WRITES}"),
        ("n1:0 n2:0 n1:0", f"n1 leads again, {WRITES}, n2 deposed after the heal"),
        ("- - -", WRITES),
    ],
)
def test_the_terms_are_those_after_the_recovery_and_never_0(leaders, text):
    seen = [None if each == "-" else LeaderSeen(each[:2], int(each[3:]), "wire") for each in leaders.split()]
    note = FaultNote(state="cut", length_ns=2_640_000_000, writes=11, before=seen[0], during=seen[1], after=seen[2])
    assert note.describe() == f"cut 2.6 s, {text}"
