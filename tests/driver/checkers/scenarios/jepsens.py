"""Anomalies of the tests that Jepsen's users know."""

from raftmon.driver.checkers.jepsen_tests import AdyaG2, CausalReverse, DirtyReads, Monotonic, OneLeader, Sequential
from tests.driver.checkers.making import steps
from tests.driver.checkers.scenarios.scenario import scenario

INSERTS = [
    scenario(
        "G2",
        "Write skew over predicates: each of two transactions found no row of key 7, and inserted one.",
        *steps("0 insert [1, null] @0-3; 1 insert [null, 2] @1-4", key=7),
    ),
]
ROWS = [
    scenario(
        "causal-reverse",
        "A read saw a row, but missed a row that was inserted earlier.",
        *steps("0 write 1; 1 write 2; 2 read [2] @1-4"),
    ),
    scenario("aborted-read", "A row was seen whose write certainly failed.", *steps("0 write 1 !; 1 read [1]")),
]
SUBKEYS = [
    scenario(
        "later-without-earlier",
        "The subkeys of key 4 were inserted in order. A read saw the last subkey, and then missed an earlier subkey.",
        *steps('0 write 4 @0-3; 1 read [4, ["4_2", null, "4_0"]] @1-4'),
    ),
]
GROWING = [
    scenario("shrank", "A process saw a lower number than before.", *steps('1 read {"a": 2}; 1 read {"a": 1}')),
    scenario(
        "timestamp-order",
        "A register held a lower number at a later timestamp.",
        *steps('1 read-at ["T1", 5] @0-1; 2 read-at ["T2", 4] @0-1'),
    ),
    scenario(
        "no-order",
        "Each of two reads saw one register higher than the other read did.",
        *steps('1 read {"a": 1, "b": 2} @0-1; 2 read {"a": 2, "b": 1} @0-1'),
    ),
]
DIRTY = [
    scenario(
        "aborted-read",
        "A row held what a failed transaction had written.",
        *steps("0 write 1 @0-2 !; 1 read [0, 1, 0] @1-3"),
        also=["mixed-rows"],
    ),
    scenario("dirty-read", "A row was read that no node has at the end.", *steps("1 read 1; 0 strong-read [2]")),
    scenario(
        "nodes-disagree",
        "At the end, two nodes hold different rows.",
        *steps("1 read 2; 0 strong-read [2]; 1 strong-read [1, 2] @2-3"),
    ),
]
LEADERS = [scenario("two-leaders", "A term had two leaders.", *steps('0 inspect ["n1", 3]; 1 inspect ["n2", 3]'))]

GROUPS = [
    ("Inserts that exclude each other (`adya-g2`)", AdyaG2, INSERTS),
    ("Inserts in real time (`causal-reverse`)", CausalReverse, ROWS),
    ("Inserts one after the other (`sequential`)", Sequential, SUBKEYS),
    ("Registers that only grow (`monotonic`)", Monotonic, GROWING),
    ("Reads of what was not committed (`dirty-reads`)", DirtyReads, DIRTY),
    ("Leaders (`one-leader-a-term`)", OneLeader, LEADERS),
]
