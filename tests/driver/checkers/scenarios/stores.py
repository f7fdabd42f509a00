"""Anomalies of sets, banks, locks, leases and whole stores."""

from raftmon.driver.checkers.bank import Bank
from raftmon.driver.checkers.lease import Lease
from raftmon.driver.checkers.lock import Lock
from raftmon.driver.checkers.set_full import SetFull
from raftmon.driver.checkers.stores_agree import StoresAgree
from raftmon.driver.histories.operation import LAST_READS
from tests.driver.checkers.making import FAIL, op, steps
from tests.driver.checkers.scenarios.scenario import scenario

SETS = [
    scenario(
        "lost",
        "An element was acknowledged, and later disappeared permanently.",
        *steps("0 add 1; 1 read [1]; 1 read []"),
    ),
    scenario(
        "stale",
        "An acknowledged element was missing in a read, and came back.",
        *steps("0 add 1; 1 read []; 1 read [1]"),
    ),
    scenario(
        "never-read",
        "No read followed the element's acknowledgement, so its fate is unknown. Not a violation.",
        *steps("1 read []; 0 add 1"),
    ),
    scenario("duplicated", "A read returned an element twice.", *steps("0 add 1; 1 read [1, 1]")),
    scenario("unexpected", "A read returned an element that no client added.", *steps("1 read [9]")),
    scenario("resurrected", "A read returned an element whose add certainly failed.", *steps("0 add 1 !; 1 read [1]")),
    scenario("premature", "An element was read before its add was called.", *steps("1 read [1]; 0 add 1; 1 read [1]")),
]

BANKS = [
    scenario("wrong-total", "Money was made or lost.", op(0, "read", {"a": 5, "b": 6}, 0, 1)),
    scenario("negative-balance", "An account is overdrawn.", op(0, "read", {"a": -1, "b": 11}, 0, 1)),
    scenario("nil-balance", "An account has no balance.", op(0, "read", {"a": None, "b": 10}, 0, 1)),
    scenario("missing-account", "An account is not there.", op(0, "read", {"a": 10}, 0, 1)),
    scenario("unexpected-account", "An account that was never opened.", op(0, "read", {"a": 5, "b": 5, "c": 0}, 0, 1)),
    scenario("unreadable", "A read that is not a mapping of accounts to numbers.", op(0, "read", "all", 0, 1)),
    scenario(
        "lost-transfer",
        "The balances of a run's final read are not those that its transfers lead to.",
        op(0, "transfer", {"from": "a", "to": "b", "amount": 2}, 0, 1),
        op(LAST_READS.start, "read", {"a": 5, "b": 5}, 2, 3, opening_balance=5),
    ),
]


def lock(title, text, told):
    return scenario(title, text, *steps(told, key="L"))


LOCKS = [
    lock("overlap", "Two processes held the lock at one time.", "0 acquire; 1 acquire; 0 release; 1 release"),
    lock(
        "overlap-by-revision",
        "The times show no overlap, but the revisions show that a process got its token while another held the lock.",
        "0 acquire 10 @0-1; 0 release 20 @2-5; 1 acquire 15 @3-6; 1 release 22 @7-8",
    ),
    lock("double-acquire", "A process got the lock that it held already.", "0 acquire; 0 acquire; 0 release"),
    lock("release-without-hold", "A process released what it did not hold.", "0 release; 0 acquire; 0 release"),
    lock(
        "duplicate-token", "One fencing token was handed out twice.", "0 acquire 10; 0 release; 1 acquire 10; 1 release"
    ),
    lock(
        "token-order",
        "A later holder got a lower token than an earlier holder.",
        "0 acquire 10; 0 release; 1 acquire 9; 1 release",
    ),
    lock(
        "stale-token-accepted",
        "A protected resource accepted a token after it had seen a higher token.",
        "0 acquire 10; 0 release; 1 guarded 12; 0 guarded 10",
    ),
]


def lease(title, text, seconds, told):
    """A lease of some seconds is granted and key k attached to it; ``told`` is what follows."""
    granted = [op(0, "grant", seconds, 0, 1, key="lease"), op(0, "attach", 1, 2, 3, key="k", lease="lease")]
    after = steps(told)
    for operation in after:
        operation.key = {"read": "k", "write": "other"}.get(operation.f, "lease")
    return scenario(title, text, *granted, *after)


LEASES = [
    lease("gone-while-alive", "A key was gone although its lease could not have expired.", 10, "1 read @4-5"),
    lease(
        "outlives",
        "A key was there long after the last possible end of its lease.",
        1,
        "0 write 1 @6500-6501; 1 read 1 @7000-7001",
    ),
    lease("survives-revoke", "A key was there after its lease had been revoked.", 10, "0 revoke @4-5; 1 read 1 @6-7"),
    lease(
        "expired-early",
        "The lease was reported as gone before its time to live had passed.",
        10,
        "1 read 1 @4-5; 0 keepalive 0 @6-7",
    ),
    lease(
        "alive-after-revoke",
        "A lease was kept alive after it had been revoked.",
        10,
        "0 revoke @4-5; 1 read @6-7; 0 keepalive 10 @8-9",
    ),
    lease("resurrected", "A key that was gone came back without a write.", 1, "1 read @2000-2001; 1 read 1 @2002-2003"),
    lease("duplicate-lease", "Two leases have the same id.", 10, "1 grant 10 @4-5; 1 read 1 @6-7"),
    scenario(
        "lost-write",
        "A run's final read missed the last write of a key without a lease.",
        *steps(f"0 write 1; 0 write 2; {LAST_READS.start} read 1", key="other"),
    ),
]


def store(node, call, revision, digest, **more):
    return op(0, "store", {"revision": revision, "hash": digest, **more}, call, call + 1, node=node)


STORES = [
    scenario(
        "hash-differs", "Two nodes hold different stores at one revision.", store("n1", 0, 7, 1), store("n2", 2, 7, 2)
    ),
    scenario(
        "hash-changed",
        "One node's store changed, but its revision did not.",
        store("n1", 0, 7, 1),
        store("n1", 2, 7, 2),
    ),
    scenario(
        "revision-differs",
        "After healing, the nodes end at different revisions.",
        store("n1", 0, 7, 1),
        store("n2", 2, 8, 2),
    ),
    scenario("revision-back", "A node's revision went down.", store("n1", 0, 8, 1), store("n1", 2, 7, 2)),
    scenario(
        "compacted-apart",
        "The hashes cannot be compared: the verdict is unknown.",
        store("n1", 0, 7, 1, compact_revision=3),
        store("n2", 2, 7, 2, compact_revision=5),
    ),
    scenario(
        "no-answer",
        "A node never reported its hash: the verdict is unknown.",
        store("n1", 0, 7, 1),
        op(0, "store", None, 2, 3, node="n2", outcome=FAIL),
    ),
    scenario(
        "unreadable", "An answer without revision and hash.", store("n1", 0, 7, 1), op(0, "store", "?", 2, 3, node="n1")
    ),
]

GROUPS = [
    ("Sets (`set-full`)", SetFull, SETS),
    ("Banks (`bank`)", lambda: Bank(10, ["a", "b"]), BANKS),
    ("Locks (`lock`)", Lock, LOCKS),
    ("Leases (`lease`)", Lease, LEASES),
    ("Whole stores (`stores-agree`)", StoresAgree, STORES),
]
