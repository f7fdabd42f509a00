"""The groups of requests on keys, with their boundary arguments. The model knows which must be refused.

Each group begins with the keys of ``Sender.stock``, and leaves state behind for the event that follows. Two kinds of
transaction are left to the scenarios, because they damage current releases: one that writes and then fails at a read
(etcd issue 18667), and one that puts a key and deletes it by a range without an end (issues 22376 and 22445).
"""

from __future__ import annotations

import itertools
from typing import Any

from raftmon.adapters.etcd.model.store import MAX_TTL_S
from raftmon.adapters.etcd.scripts.sender import LEASE_S, Sender

_ALL: dict[str, Any] = {"key": "a", "range_end": "\xff\xff"}
_NO_END = b"\0"
_LARGEST = 2**63 - 1
_MISSING_LEASE = 1


def _put(key: str, **fields: Any) -> dict[str, Any]:
    return {"request_put": {"key": key, "value": b"in a transaction", **fields}}


def _get(**fields: Any) -> dict[str, Any]:
    return {"request_range": _ALL | fields}


def _delete(key: str, **fields: Any) -> dict[str, Any]:
    return {"request_delete_range": {"key": key, **fields}}


def _nest(**fields: Any) -> dict[str, Any]:
    return {"request_txn": fields}


def send_reads(send: Sender) -> None:
    """Read with each kind of range, limit, revision, order and filter."""
    _value, created, changed, *_ = send.read_pair("a")
    variants: list[dict[str, Any]] = [
        *({"key": key, "range_end": b""} for key in ("a", "missing", b"")),
        *({"key": "b", "range_end": end} for end in ("a", "b", "b\0", "c")),
        {"range_end": _NO_END, "limit": 4},
        *({"limit": limit} for limit in (-1, 2, 3, _LARGEST)),
        *({"revision": revision} for revision in (-1, 1, created, send.revision, send.revision + 1)),
        {"serializable": True},
        {"keys_only": True, "limit": 2},
        {"count_only": True, "limit": 1},
        {"count_only": True, "revision": created},
    ]
    for fields in variants:
        send("Range", **_ALL | fields)
        send("RangeStream", **_ALL | fields)

    for target in ("KEY", "VERSION", "CREATE", "MOD", "VALUE"):
        end = "c" if target == "MOD" else _ALL["range_end"]  # b and c were changed together
        send("Range", key="a", range_end=end, sort_target=target)
        send("Range", key="a", range_end=end, sort_target=target, sort_order="DESCEND", limit=1)
    send("Range", **_ALL, sort_target="VALUE", sort_order="ASCEND", keys_only=True, limit=2)
    send("Range", **_ALL, min_create_revision=created)
    send("Range", **_ALL, max_create_revision=created - 1, limit=1)
    send("Range", **_ALL, min_mod_revision=changed)
    send("Range", **_ALL, max_mod_revision=changed - 1, limit=1)


def send_writes(send: Sender) -> None:
    """Put and delete with each option, on keys that exist and on keys that do not."""
    send("Put", key="new", value=b"1", prev_kv=True)
    send("Put", key="new", value=b"", prev_kv=True)
    send("Put", key="odd\0\t\xff", value=bytes(range(256)))
    send("Put", key=b"")
    for key in ("b", "missing"):
        send("Put", key=key, value=b"4", ignore_lease=True)
        send("Put", key=key, ignore_value=True, ignore_lease=True, prev_kv=True)
    send("Put", key="a", ignore_value=True, lease=send.lease)
    send("Put", key="a", ignore_value=True, value=b"5")
    send("Put", key="a", ignore_lease=True, lease=send.lease)
    send("Put", key="a", lease=_MISSING_LEASE)
    send("Range", **_ALL)

    send("DeleteRange", key=b"")
    send("DeleteRange", key="missing", prev_kv=True)
    send("DeleteRange", key="c", range_end="a")
    send("DeleteRange", key="new")
    send("Put", key=b"zz", value=b"the last key")
    send("DeleteRange", key=b"z\0", range_end=_NO_END, prev_kv=True)
    send("DeleteRange", key="b", range_end="d", prev_kv=True)
    send("Put", key="b", value=b"again")
    send("Range", **_ALL)


def send_comparisons(send: Sender) -> None:
    """Compare each property in each way, with smaller, equal, greater and missing keys, and with a range."""
    _value, created, changed, version, _lease = send.read_pair("a")
    operands = {
        "VERSION": {"version": version},
        "CREATE": {"create_revision": created},
        "MOD": {"mod_revision": changed},
        "VALUE": {"value": b"2"},
        "LEASE": {"lease": send.lease},
    }
    subjects = [{"key": "a"}, {"key": "b"}, {"key": "c"}, {"key": "missing"}, {"key": "a", "range_end": "c"}]
    for target, operand in operands.items():
        comparisons = [
            {"target": target, "result": result, **operand, **subject}
            for result, subject in itertools.product(("EQUAL", "GREATER", "LESS", "NOT_EQUAL"), subjects)
        ]
        send("Txn", success=[_nest(compare=[comparison]) for comparison in comparisons])

    holds = {"key": "a", "version": version}
    for comparison in (
        {"key": "missing"},
        {"key": "missing", "target": "VALUE"},
        {"key": b""},
        {"key": "c", "range_end": _NO_END, "result": "GREATER"},
    ):
        send("Txn", compare=[holds, comparison], success=[_get(limit=1)], failure=[_get(count_only=True)])
    send("Txn", compare=[holds], success=[_get(serializable=True)])
    send("Txn", success=[_get(serializable=True), _get()])
    send("Txn", success=[_get(revision=send.revision + 1)])
    send("Txn", compare=[holds], success=[_put("a"), _nest(compare=[holds], success=[_put("d")], failure=[_get()])])


def send_transactions(send: Sender) -> None:
    """Send transactions that read their own writes, that are nested, and that are invalid in one part."""
    fails = [{"key": "a", "version": -1}]
    most = send.session.model.store.most_operations
    send("Txn")
    send("Txn", success=[_get(), _put("d", prev_kv=True), _get(), _delete("c", prev_kv=True), _get(limit=2)])
    send("Txn", success=[_put("a", prev_kv=True), _put("b", ignore_lease=True)])
    send("Txn", success=[_put("e", lease=send.lease), _get(revision=send.revision)])
    send("Txn", compare=fails, success=[_put("f", lease=_MISSING_LEASE)], failure=[_put("f")])
    send("Txn", success=[_get()], failure=[_put("g")])
    send("Txn", success=[_delete("d", range_end="f"), _delete("e", range_end="g"), _get()])
    inner = _nest(compare=fails, success=[_put("h")], failure=[_nest(success=[_put("h")]), _get()])
    send("Txn", success=[inner, _nest(success=[_delete("a")], failure=[_put("i")]), _nest(compare=fails), _put("j")])

    # No part of a refused transaction may take effect.
    for wrong in (
        _put("l", lease=_MISSING_LEASE),
        _put("missing", ignore_lease=True),
        _put("k"),
        _delete("k", range_end="l"),
    ):
        send("Txn", success=[_put("k"), wrong])
        send("Txn", success=[inner, _put("k"), _nest(compare=fails, failure=[wrong])])
    send("Txn", failure=[_nest(success=[_put("k")]), _nest(success=[_put("k")])])
    for count in (most, most + 1):
        send("Txn", success=[_delete("missing")] * count)
    send("Txn", success=[_nest(success=[_delete("missing")] * most)])
    send("Range", **_ALL)


def send_compactions(send: Sender) -> None:
    """Compact, and then read, watch and hash on both sides of the compacted revision."""
    send("DeleteRange", key="c")
    send("Put", key="a", value=b"4")
    revision = send.revision
    send("Put", key="c", value=b"again")
    send("Compact", revision=send.revision + 1)
    send("Compact", revision=revision, physical=True)
    send("Compact", revision=revision - 1)
    for asked in (revision - 1, revision):
        send("Range", **_ALL, revision=asked)
        send("Txn", success=[_get(revision=asked)])
    for asked in (revision - 1, revision + 1):  # the feature "compaction" watches from the compacted revision
        send("Watch", create_request=_ALL | {"start_revision": asked})
    send.conclude()

    send("Put", key="b", value=b"5")
    for asked in (0, revision - 1, send.revision + 1):
        send("HashKV", revision=asked)
    send("Compact", revision=send.revision)
    send("Range", **_ALL)


def send_watches(send: Sender) -> None:
    """Open watchers with each option, and make events in each way."""
    past = max(send.read_pair("a")[1], send.session.model.store.compacted + 1)
    variants: list[dict[str, Any]] = [
        {"watch_id": 0},
        {"range_end": b"", "prev_kv": True},
        {"key": "b", "range_end": "c", "start_revision": past, "prev_kv": True},
        {"key": "b", "range_end": "c"},
        {"key": "b", "range_end": _NO_END},
        {"start_revision": past, "filters": ["NODELETE"], "fragment": True},
        {"start_revision": send.revision + 1, "filters": ["NOPUT"], "prev_kv": True},
        {"start_revision": send.revision + 3},
        {"start_revision": _LARGEST, "progress_notify": True},
        {"filters": ["NOPUT", "NODELETE"]},
    ]
    send("Watch", create_request={"key": "c"})
    for fields in variants:
        send("Watch", create_request=_ALL | fields)
    send("Put", key="a", value=b"4", lease=send.lease)
    send("Txn", success=[_put("d"), _delete("c"), _put("b", ignore_lease=True)])
    send("Put", key="c")
    send("LeaseRevoke", ID=send.lease)
    send("DeleteRange", **_ALL)
    send("Put", key="b", value=b"again")


def send_leases(send: Sender) -> None:
    """Grant, use, renew and revoke leases, with the extreme IDs and times."""
    other = send.lease + 1
    # On a release that loses a negative lease at a restart, the damage would end the test. Others show that bug.
    negative = send.lease + 2 if send.session.judge.has_bug("etcd-12535") else -send.lease
    send("LeaseGrant", TTL=LEASE_S)
    send("LeaseGrant", ID=send.lease, TTL=2 * LEASE_S)
    send("LeaseGrant", ID=other, TTL=MAX_TTL_S + 1)
    send("LeaseGrant", ID=other, TTL=MAX_TTL_S)
    send("LeaseGrant", ID=negative, TTL=LEASE_S)
    send("Txn", success=[_put(key, lease=negative) for key in "gfed"])
    send("Put", key="d", lease=other)
    send("Put", key="e")
    for lease in (send.lease, other, negative, _MISSING_LEASE):
        send("LeaseKeepAlive", ID=lease)
        send("LeaseTimeToLive", ID=lease, keys=True)
    send("LeaseTimeToLive", ID=send.lease)
    send("LeaseLeases")

    for lease in (negative, send.lease, _MISSING_LEASE):
        send("LeaseRevoke", ID=lease)
    send("LeaseKeepAlive", ID=send.lease)
    send("LeaseGrant", ID=send.lease, TTL=2 * LEASE_S)
    send("LeaseTimeToLive", ID=send.lease, keys=True)

    # Only root may use a lease that has one of root's keys.
    send("Put", key=f"y{send.number}".encode(), lease=send.lease)
    send("Put", key="a", lease=send.lease)
    send("Txn", success=[_put("c", lease=send.lease)])
    send("Range", **_ALL)


def send_locks(send: Sender) -> None:
    """Take a free lock, and win an election without a rival."""
    lock, election = (f"{send.prefix}{name}".encode() for name in ("lock", "election"))
    send("Lock", name=lock, lease=_MISSING_LEASE)
    send("Lock", name=lock, lease=send.lease)
    send("Unlock", key=f"lock/{send.lease:x}")
    send("Leader", name=election)
    send("Campaign", name=election, lease=send.lease, value=b"first")

    key = f"election/{send.lease:x}"
    created = send.read_pair(key)[1]
    leader = {"name": election, "key": key, "lease": send.lease, "rev": created or 1}
    send("Proclaim", value=b"of no leader")
    send("Proclaim", leader=leader | {"rev": 1}, value=b"of a former leader")
    send("Proclaim", leader=leader, value=b"second")
    send("Resign", leader=leader | {"rev": 1})
    send("Leader", name=election)
    if created:  # or it would wait for a leader
        send("Observe", name=election)
    send("Resign", leader=leader)
    send("Range", **_ALL)


GROUPS = (
    send_reads,
    send_writes,
    send_comparisons,
    send_transactions,
    send_watches,
    send_leases,
    send_locks,
    send_compactions,
)
