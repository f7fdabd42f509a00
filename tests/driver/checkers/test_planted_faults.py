"""At least five planted faults for every checker in the table, each found; a new row without them fails here."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.registry import CHECKERS
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.checkers.selection import chosen_checkers
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS
from tests.driver.checkers import test_conditional_txn as test_branches
from tests.driver.checkers import test_kubernetes
from tests.driver.checkers.making import FAIL, INFO, history, op, story
from tests.driver.checkers.scenarios.stores import BANKS, LEASES, LOCKS, SETS
from tests.driver.checkers.scenarios.streams import WATCHES
from tests.driver.checkers.scenarios.transactions import LISTS, REGISTERS
from tests.driver.checkers.test_differential import BAG_FAULTS, COUNTER_FAULTS, FIFO_FAULTS, SET_FAULTS
from tests.driver.checkers.test_kafka import FAULTS as KAFKA_FAULTS
from tests.driver.checkers.test_unique_values import FAULTS as CONTAINER_FAULTS
from tests.driver.checkers.test_unique_values import NAMES

AT_LEAST = 5


def _story(*rows, key="x"):
    return story(*rows, key=key)


def _txns(*values):
    return _story(*((number, "txn", value) for number, value in enumerate(values)), key=None)


def _shown(scenarios, *, but=()):
    return {one.title: list(one.operations) for one in scenarios if one.title not in but and one.title not in _DOUBT}


_DOUBT = {"compacted-apart", "no-answer", "unreadable", "never-read", "duplicate-appends", "duplicate-writes"}

_PLAIN = {
    "stale": _story((0, "write", 1), (0, "write", 2), (1, "read", 1)),
    "never-written": _story((0, "write", 1), (1, "read", 7)),
    "failed-write": _story((0, "write", 1), (0, "write", 2, FAIL), (1, "read", 2)),
    "lost": _story((0, "write", 1), (1, "read", None)),
    "back-and-forth": _story((0, "write", 1, INFO), (1, "read", 1), (2, "read", None), (3, "read", 1)),
    "from-the-future": _story((1, "read", 1), (0, "write", 1)),
}
_CAS = {
    "cas-of-nothing": _story((0, "write", 1), (1, "cas", [2, 3])),
    "cas-twice": _story((0, "write", 1), (1, "cas", [1, 2]), (2, "cas", [1, 3])),
}
_TOGETHER = {
    "torn": _txns([["w", "x", 1], ["w", "y", 1]], [["r", "x", 1], ["r", "y", None]]),
    "stale": _txns([["w", "x", 1]], [["w", "x", 2]], [["r", "x", 1]]),
    "never-written": _txns([["w", "x", 1]], [["r", "x", 5]]),
    "own-write-unseen": _txns([["w", "x", 1], ["r", "x", None]]),
    "lost-update": _txns([["r", "x", None], ["w", "x", 1]], [["r", "x", None], ["w", "x", 2]]),
    "undone": _txns([["w", "x", 1]], [["r", "x", 1]], [["r", "x", None]]),
}
_FORK = {
    "two-reads": [
        *_txns([["w", "x", 1]], [["w", "y", 1]]),
        op(5, "txn", [["r", "x", 1], ["r", "y", None]], 100, 105),
        op(6, "txn", [["r", "x", None], ["r", "y", 1]], 100, 105),
    ],
    "three-keys": [
        *_txns([["w", "x", 1]], [["w", "y", 1]], [["w", "z", 1]]),
        op(5, "txn", [["r", "x", 1], ["r", "y", None]], 100, 105),
        op(6, "txn", [["r", "y", 1], ["r", "z", None]], 100, 105),
        op(7, "txn", [["r", "z", 1], ["r", "x", None]], 100, 105),
    ],
    "never-written": _txns([["w", "x", 1]], [["r", "x", 5]]),
    "failed-write": [op(0, "txn", [["w", "x", 1]], 0, 5, outcome=FAIL), op(1, "txn", [["r", "x", 1]], 10, 15)],
    "reads-and-writes-apart": [
        op(0, "write", [["w", "x", 1]], 0, 5),
        op(0, "write", [["w", "y", 1]], 10, 15),
        op(1, "read", [["r", "x", 1], ["r", "y", None]], 20, 25),
        op(2, "read", [["r", "y", 1], ["r", "x", None]], 20, 25),
    ],
    "indefinite-write": [
        op(0, "txn", [["w", "x", 1]], 0, None, outcome=INFO),
        op(0, "txn", [["w", "y", 1]], 10, 15),
        op(1, "txn", [["r", "x", 1], ["r", "y", None]], 20, 25),
        op(2, "txn", [["r", "y", 1], ["r", "x", None]], 20, 25),
    ],
}
_IDS = {
    "twice": _story((0, "generate", 1), (1, "generate", 1)),
    "twice-by-one": _story((0, "generate", 1), (0, "generate", 1)),
    "much-later": _story(*((0, "generate", n) for n in range(50)), (1, "generate", 0)),
    "texts": _story((0, "generate", "a"), (1, "generate", "b"), (2, "generate", "a")),
    "lists": _story((0, "generate", ["n1", 7]), (1, "generate", ["n1", 7])),
    "at-one-time": [op(0, "generate", 1, 0, 9), op(1, "generate", 1, 1, 8)],
}
_LOCKS = {
    "two": _story((0, "acquire", None), (1, "acquire", None)),
    "third": _story((0, "acquire", None), (0, "release", None), (1, "acquire", None), (2, "acquire", None)),
    "not-held": _story((0, "release", None)),
    "another-s": _story((0, "acquire", None), (1, "release", None)),
    "again": _story((0, "acquire", None), (0, "acquire", None)),
}
_LEASED = {
    "overlap": _story((0, "acquire", 1), (1, "acquire", 2), (0, "guarded", 1)),
    "duplicate-token": _story((0, "acquire", 1), (1, "acquire", 1)),
    "token-order": _story((0, "acquire", 7), (0, "release", 8), (1, "acquire", 3)),
    "stale-token-accepted": _story((0, "acquire", 1), (1, "acquire", 5), (1, "guarded", 5), (0, "guarded", 1)),
    "not-held": _story((0, "release", 3)),
}
_SEMAPHORE = {
    "two": _story((0, "acquire", None), (1, "acquire", None)),
    "again": _story((0, "acquire", None), (0, "acquire", None)),
    "after-one-came-back": _story((0, "acquire", 1), (0, "release", 1), (1, "acquire", 1), (2, "acquire", 1)),
    "failed-release": _story((0, "acquire", None), (0, "release", None, FAIL), (1, "acquire", None)),
    "released-later": _story((0, "acquire", None), (1, "acquire", None), (0, "release", None)),
}
_TEXTS = {
    "lost": _story((0, "append", "a"), (0, "append", "b"), (1, "get", "a")),
    "order": _story((0, "append", "a"), (0, "append", "b"), (1, "get", "ba")),
    "twice": _story((0, "append", "a"), (1, "get", "aa")),
    "never-written": _story((0, "put", "a"), (1, "get", "z")),
    "undeleted": _story((0, "put", "a"), (0, "delete", None), (1, "get", "a")),
}
_ELEMENTS = {
    "lost": _story((0, "add", 1), (1, "read", [])),
    "never-added": _story((0, "add", 1), (1, "read", [1, 2])),
    "still-there": _story((0, "add", 1), (0, "remove", 1), (1, "read", [1])),
    "failed-add": _story((0, "add", 1, FAIL), (1, "read", [1])),
    "back-and-forth": _story((0, "add", 1, INFO), (1, "read", [1]), (2, "read", []), (3, "read", [1])),
}
_SUMS = {
    "too-much": _story((0, "add", 1), (1, "read", 2)),
    "too-little": _story((0, "add", 2), (1, "read", 0)),
    "failed-add": _story((0, "add", 1, FAIL), (1, "read", 1)),
    "backwards": _story((0, "inc", None, INFO), (1, "read", 1), (2, "read", 0)),
    "dec": _story((0, "inc", 1), (0, "dec", 1), (1, "read", 1)),
}
_DRAINED = {
    **BAG_FAULTS,
    "lost": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "drain", [1])),
    "drained-twice": _story((0, "enqueue", 1), (1, "drain", [1, 1])),
}
_TOTAL = {
    "lost": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "drain", [1])),
    "lost-by-dequeues": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "dequeue", 2), (1, "dequeue", None)),
    "never-put": _story((0, "enqueue", 1), (1, "drain", [1, 2])),
    "too-early": _story((1, "dequeue", 1), (0, "enqueue", 1), (1, "drain", [])),
    "one-of-two": _story((0, "enqueue", 1), (0, "enqueue", 1), (1, "drain", [1])),
}


def _changed(at, revision, key, value, **more):
    return op(0, "write", value, at, at + 5, revision=revision, changes=[[key, value]], **more)


def _ranged(at, revision, *items, **more):
    read = {"from": "k", "to": None, "at": None, "cut": False, "items": [("k", *item) for item in items], **more}
    return op(1, "range-read", None, at, at + 5, revision=revision, reads=[read])


_LOGGED = {
    "stale": [_changed(0, 2, "k", 1), _changed(10, 3, "k", 2), _ranged(20, 3, (1, 2))],
    "wrong-value": [_changed(0, 2, "k", 1), _ranged(20, 2, (7, 2))],
    "lost": [_changed(0, 2, "k", 1), _ranged(20, 2)],
    "phantom": [_changed(0, 2, "other", 1), _ranged(20, 2, (1, 2))],
    "revision-back": [_changed(0, 2, "k", 1), _changed(10, 3, "k", 2), _ranged(20, 2, (1, 2))],
    "revision-twice": [_changed(0, 2, "k", 1), _changed(0, 2, "k", 2)],
}
_EXCLUDING = {
    "both": _story((0, "insert", [7, [None, 1]]), (1, "insert", [7, [2, None]])),
    "other-way-round": _story((0, "insert", [7, [1, None]]), (1, "insert", [7, [None, 2]])),
    "keys-as-fields": [op(n, "insert", [n, None] if n else [None, 3], n, n + 9, key="k") for n in range(2)],
    "of-several-keys": _story(*((n, "insert", [n // 2, [n, None] if n % 2 else [None, n]]) for n in range(4))),
    "beside-a-doubtful-one": _story(
        *((n, "insert", [1, [n, None]]) for n in (1, 2)), (3, "insert", [1, [None, 3]], INFO)
    ),
}
_UNSEEN = {
    "without-the-first": _story((0, "write", 1), (1, "write", 2), (2, "read", [2])),
    "without-the-middle": _story(*((0, "write", n) for n in (1, 2, 3)), (2, "read", [1, 3])),
    "by-a-doubtful-write": _story((0, "write", 1), (1, "write", 2, INFO), (2, "read", [2])),
    "aborted": _story((0, "write", 1), (1, "write", 2, FAIL), (2, "read", [1, 2])),
    "once": _story((0, "write", 1), (1, "write", 2), (2, "read", [1, 2]), (2, "read", [2])),
}
_SUBKEYS = {
    f"lacks-{place}": _story(
        (0, "write", 4), (1, "read", [4, [None if n == place else f"4_{n}" for n in (4, 3, 2, 1, 0)]])
    )
    for place in range(4)
} | {"lacks-all-but-the-last": _story((0, "write", 4), (1, "read", [4, ["4_2", None, None]]))}
_SHRINKING = {
    "a-number": _story((0, "inc", None), (1, "read", 1), (1, "read", 0)),
    "at-a-timestamp": _story((0, "inc", ["T1", 0]), (1, "read-at", ["T3", 1]), (2, "read-at", ["T2", 2])),
    "a-timestamp": _story((1, "read", ["T3", 1]), (1, "read", ["T2", 1])),
    "one-of-two": _story((1, "read", {"a": 1, "b": 2}), (1, "read", {"a": 2, "b": 1})),
    "apart": _story((1, "read", {"a": 1, "b": 2}), (2, "read", {"a": 2, "b": 1})),
    "in-a-ring": _story((1, "read", {"a": 1, "b": 2}), (2, "read", {"b": 1, "c": 2}), (3, "read", {"c": 1, "a": 2})),
    "lost-row": _story((0, "add", {"val": 1, "sts": 1}), (1, "read", [{"val": 2, "sts": 2}])),
}
_DIRTY = {
    "a-row": _story((0, "write", 1, FAIL), (1, "read", [0, 1, 0])),
    "every-row": _story((0, "write", 1, FAIL), (1, "read", [1, 1, 1])),
    "gone-at-last": _story((0, "write", 1, INFO), (1, "read", 1), (0, "strong-read", [2])),
    "lost": _story((0, "write", 1), (1, "read", 1), (0, "strong-read", [])),
    "nodes-disagree": _story(
        (0, "write", 1, INFO), (1, "read", 2), *((n, "strong-read", [2, n][: n + 1]) for n in (0, 1))
    ),
}
_LEADING = {
    "two": _story((0, "inspect", ["a", 1]), (1, "inspect", ["b", 1])),
    "maps": _story(*((0, "leader", {"leader": name, "term": 7}) for name in "ab")),
    "said-by-themselves": [op(n, "lead", 3, n, n + 1, node=f"n{n}") for n in (1, 2)],
    "later": _story(*((0, "inspect", [name, term]) for name, term in (("a", 1), ("b", 2), ("a", 3), ("c", 2)))),
    "of-one-group": [op(n, "inspect", ["ab"[n == 2], 1], n, n + 1, key="gh"[n > 0]) for n in range(3)],
}
_CAUSAL = {
    "stale": _story((0, "read-init", 0), (0, "write", 1), (0, "read", 0)),
    "back": _story((0, "write", 1), (0, "write", 2), (0, "read", 1)),
    "not-zero": _story((0, "read-init", 3), (0, "write", 1)),
    "from-nowhere": _story((0, "read-init", 0), (0, "write", 1), (0, "read", 7)),
    "forgotten": _story((0, "write", 1), (1, "read", 1), (1, "read", 0)),
}
_DELIVERED = {
    "lost": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "dequeue", 1), (1, "drain", [])),
    "unexpected": _story((0, "enqueue", 1), (1, "dequeue", 1), (1, "dequeue", 7), (1, "drain", [])),
    "failed-enqueue": _story((0, "enqueue", 1, FAIL), (1, "drain", [1])),
    "too-early": _story((1, "dequeue", 1), (0, "enqueue", 1), (1, "drain", [])),
    "unmarked-duplicate": _story((0, "enqueue", 1), (1, "dequeue", 1), (1, "dequeue", 1), (1, "drain", [])),
}
_IN_ORDER = {
    "swapped": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "dequeue", 2), (1, "dequeue", 1)),
    "in-a-drain": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "drain", [2, 1])),
    "two-readers": _story((0, "enqueue", 1), (0, "enqueue", 2), (1, "dequeue", 2), (2, "dequeue", 1)),
    "two-writers": _story((0, "enqueue", 1), (3, "enqueue", 2), (1, "dequeue", 2), (2, "dequeue", 1)),
    "third-first": _story(*((0, "enqueue", n) for n in (1, 2, 3)), *((1, "dequeue", n) for n in (3, 1, 2))),
}


def _store(node, at, revision, digest, **more):
    return op(0, "store", {"revision": revision, "hash": digest, **more}, at, at + 1, node=node)


_STORES = {
    "hash-differs": [_store("n1", 0, 7, 1), _store("n2", 2, 7, 2)],
    "hash-changed": [_store("n1", 0, 7, 1), _store("n1", 2, 7, 2)],
    "revision-differs": [_store("n1", 0, 7, 1), _store("n2", 2, 8, 2)],
    "revision-back": [_store("n1", 0, 8, 1), _store("n1", 2, 7, 2)],
    "same-log-other-revision": [_store("n1", 0, 7, 1, applied=40), _store("n2", 2, 8, 2, applied=40)],
}


def _told(f, value, call, revision, **more):
    return op(0, f, value, call, call + 5, key="x", revision=revision, **more)


_REVISIONS = {
    "read-differs": [_told("write", 1, 0, 2), _told("write", 2, 10, 3), _told("read", 1, 20, 3)],
    "past-differs": [_told("write", 1, 0, 2), _told("write", 2, 10, 3), _told("read-at", 2, 20, 3, at=2)],
    "local-differs": [_told("write", 1, 0, 2), _told("write", 2, 10, 3), _told("read-local", 2, 20, 2)],
    "never-written": [_told("write", 1, 0, 2), _told("read", 7, 10, 2)],
    "revision-back": [
        _told("write", 1, 0, 2),
        _told("write", 2, 10, 3),
        _told("read", 2, 20, 3),
        _told("read", 1, 30, 2),
    ],
    "duplicate-revision": [_told("write", 1, 0, 2), _told("write", 2, 10, 2)],
}


def _nth(f, value, call, version, **more):
    return op(0, f, value, call, call + 5, key="x", version=version, **more)


_COUNTED = {
    "lost": [_nth("write", 1, 0, 1), _nth("write", 2, 10, 2), _nth("read", 1, 20, 1, synced=True)],
    "two-values": [_nth("write", 1, 0, 1), _nth("write", 2, 10, 1)],
    "two-versions": [_nth("write", 1, 0, 1), _nth("read", 1, 10, 2)],
    "never-written": [_nth("write", 1, 0, 1), _nth("read", 7, 10, 2)],
    "condition-ignored": [_nth("write", 1, 0, 1), _nth("write", 2, 10, 2), _nth("cas", [1, 3], 20, 3)],
}


def _mistaken(module):
    made = {}
    for number, (name, _, mistake) in enumerate(module.MISTAKES):
        rows = module.good()
        mistake(rows)
        made[f"{number}-{name}"] = rows
    return made


def _named(name):
    names = dict(zip(("put", "take"), NAMES[name], strict=True))
    return {
        fault: [op(o.process, names[o.f], o.value, o.call_ns, o.return_ns, outcome=o.outcome) for o in rows]
        for fault, rows in CONTAINER_FAULTS[name].items()
    }


FAULTS = {
    "register": {**_PLAIN, **_CAS},
    "local-reads": {
        **{name: _PLAIN[name] for name in ("never-written", "failed-write", "from-the-future")},
        **_CAS,
        "lost": _story((0, "write", 1), (LAST_READS.start, "read", None)),
    },
    "linearizable-register": _PLAIN,
    "linearizable-cas-register": {**_PLAIN, **_CAS},
    "linearizable-key-value": _TEXTS,
    "linearizable-set": _ELEMENTS,
    "linearizable-counter": _SUMS,
    "linearizable-lock": _LOCKS,
    "linearizable-multi-register": _TOGETHER,
    **{name: _named(name) for name in CONTAINER_FAULTS},
    "list-append": _shown(LISTS),
    "rw-register": {**_TOGETHER, **_shown(REGISTERS)},
    "queue": FIFO_FAULTS,
    "total-queue": _TOTAL,
    "drained-queue": _DRAINED,
    "deliveries": _DELIVERED,
    "delivery-order": _IN_ORDER,
    "kafka": KAFKA_FAULTS,
    "long-fork": _FORK,
    "etcd-log": _LOGGED,
    "unique-ids": _IDS,
    "adya-g2": _EXCLUDING,
    "causal-reverse": _UNSEEN,
    "sequential": _SUBKEYS,
    "monotonic": _SHRINKING,
    "dirty-reads": _DIRTY,
    "one-leader-a-term": _LEADING,
    "causal": _CAUSAL,
    "bank": _shown(BANKS, but=("missing-account", "unexpected-account", "wrong-total"))
    | {
        "wrong-total": _story((0, "read", {"a": 5, "b": 5}), (1, "read", {"a": 5, "b": 4})),
        "missing-account": _story(*((0, "read", {"a": 5, "b": 5}),) * 2, (1, "read", {"a": 10})),
        "unexpected-account": _story(*((0, "read", {"a": 5, "b": 5}),) * 2, (1, "read", {"a": 5, "b": 5, "c": 0})),
        "overdrawn": _story((0, "read", {"a": 5, "b": 5}), (1, "read", {"a": 11, "b": -1})),
    },
    "lock": _shown(LOCKS),
    "lock-under-lease": _LEASED,
    "semaphore": _SEMAPHORE,
    "set-full": _shown(SETS),
    "g-set": SET_FAULTS,
    "counter-bounds": {name: rows for name, rows in COUNTER_FAULTS.items() if name != "no-number"},
    "watch": _shown(WATCHES),
    "txn-branches": _mistaken(test_branches),
    "kubernetes": _mistaken(test_kubernetes),
    "lease": _shown(LEASES),
    "revision-reads": _REVISIONS,
    "counted-registers": _COUNTED,
    "stores-agree": _STORES,
}


@pytest.mark.parametrize("name", CHECKERS)
def test_a_checker_has_five_planted_faults_or_more(name):
    assert len(FAULTS[name]) >= AT_LEAST


@pytest.mark.parametrize(("name", "fault"), [(name, fault) for name, faults in FAULTS.items() for fault in faults])
def test_the_planted_fault_is_found(name, fault):
    rows = FAULTS[name][fault]
    shown = History(rows) if rows and rows[0].index >= 0 else history(*rows)
    (checker,) = chosen_checkers([name], shown)
    result = check_safely(checker, shown)
    assert result.valid is Valid.NO, result.sentence
