"""Checks that all nodes have the same store after everything has healed, by their revisions and hashes.

Operations: ``f="store"``, ``node`` the node, ``value`` ``{"revision": r, "hash": h, "compact_revision": c}``
(``compact_revision`` is optional; in etcd: HashKV). Each node is queried after healing, some more than once. Two fields
are optional: ``applied``, the index of the last log entry that the node has applied, and ``keys``, the first keys on
which the nodes differ: ``{key: [revision of its last change, value] or null if the node lacks it}``.

Two nodes that have applied the same log entries have the same store, unless one of them has lost or duplicated a
change. That is how etcd issues 13766 and 18667 appear from outside.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.histories.operation import Operation

if TYPE_CHECKING:  # see base.py
    from raftmon.driver.histories.history import History

_DOUBTFUL = ("no-answer", "behind", "compacted-apart")
_SHOWN_KEYS = 3


class StoresAgree:
    """Checks that all nodes have the same store.

    ``nodes`` are all nodes that should respond. By default, they are those that were queried.

    Anomalies: *hash-differs* (two nodes have different hashes at one revision), *hash-changed* (one node has two),
    *revision-differs* (the nodes' last responses differ, and not by the applied index), *revision-back*, *unreadable*.
    The verdict is unknown if a node never responded (*no-answer*), has applied less of the log (*behind*), or was
    compacted at another revision (*compacted-apart*). ``details``: ``stores`` {node: last response}.
    """

    name = "stores-agree"
    functions = frozenset(("store",))

    def __init__(self, nodes: Iterable[str] = ()) -> None:
        self._nodes = tuple(nodes)

    def check(self, history: History) -> Result:
        """Compare all responses of the same revision, and the last responses with each other."""
        found = Findings()
        asked = [operation for operation in history.operations if operation.f == "store"]
        last: dict[str, Operation] = {}
        by_revision: dict[tuple[Any, Any], dict[Any, Operation]] = {}  # with the first response of each hash
        for one in asked:
            if one.ok and not is_store(one.value):
                found.add("unreadable", f"{one.node} gave {one.value!r}, which has no revision and hash", [one])
            if not one.ok or not is_store(one.value):
                continue
            revision, node = one.value["revision"], str(one.node)
            before = last.get(node, one)
            if revision < before.value["revision"]:
                sentence = f"{node} went back from revision {before.value['revision']} to {revision}"
                found.add("revision-back", sentence, [before, one])
            last[node] = one
            by_revision.setdefault((revision, one.value.get("compact_revision")), {}).setdefault(one.value["hash"], one)
        for (revision, _), (a, b, *_) in (
            (at, hashes.values()) for at, hashes in by_revision.items() if len(hashes) > 1
        ):
            hashes = f"{a.value['hash']} and {b.value['hash']}"
            if a.node == b.node:
                found.add("hash-changed", f"{a.node} had the hashes {hashes}, both at revision {revision}", [a, b])
            else:
                both = f"{a.node} and {b.node} have the hashes {hashes} at revision {revision}"
                found.add("hash-differs", both + _keys_in_words(a, b), [a, b])
        _last(last, found)
        nodes = sorted({*self._nodes, *(str(operation.node) for operation in asked)})
        for node in nodes:
            if node not in last:
                found.add("no-answer", f"{node} never told its hash", [o for o in asked if o.node == node][-1:])
        unknown = next((found.examples[name][0].sentence for name in _DOUBTFUL if name in found.counts), None)
        return found.result(
            self.name,
            good=f"{', '.join(nodes)} hold the same store",
            details={"stores": {node: operation.value for node, operation in sorted(last.items())}},
            harmless=_DOUBTFUL,
            unknown=unknown if last else "no node told its hash",
        )


def is_store(value: Any) -> bool:
    """Whether a value is the revision and the hash of a node's store."""
    return isinstance(value, Mapping) and isinstance(value.get("revision"), int) and value.get("hash") is not None


def _last(last: Mapping[str, Operation], found: Findings) -> None:
    for a, b in itertools.pairwise(last.values()):
        one, two = a.value.get("applied"), b.value.get("applied")
        told = one is not None and two is not None
        if a.value["revision"] == b.value["revision"]:
            if a.value.get("compact_revision") != b.value.get("compact_revision"):
                found.add("compacted-apart", f"{a.node} and {b.node} were compacted at different revisions", [a, b])
        elif told and one != two:
            slow = a.node if one < two else b.node
            sentence = f"{slow} had not caught up: {a.node} has applied the log up to {one}, {b.node} up to {two}"
            found.add("behind", sentence, [a, b])
        else:
            ends = f"{a.node} ends at revision {a.value['revision']}, {b.node} at {b.value['revision']}"
            same = f", though both have applied the log up to index {one}" if told else ""
            found.add("revision-differs", ends + same + _keys_in_words(a, b), [a, b])


def differing_keys(stores: Mapping[str, Iterable[tuple[str, Any]]], limit: int = 20) -> dict[str, dict[str, Any]]:
    """Return the first keys on which the nodes differ, as node -> key -> content, or None if the node lacks the key.

    Empty if the stores are equal. ``stores`` has (key, content) for each node, in the order of the keys. Stores may
    have any size: they are read in parallel, and only up to the last key returned.
    """
    named = (zip(itertools.repeat(node), held, strict=False) for node, held in stores.items())
    rows = itertools.groupby(heapq.merge(*named, key=lambda row: row[1][0]), lambda row: row[1][0])
    here = ((key, {**dict.fromkeys(stores), **{node: held for node, (_, held) in some}}) for key, some in rows)
    differing = ((key, held) for key, held in here if any(one != next(iter(held.values())) for one in held.values()))
    first = dict(itertools.islice(differing, limit))
    return {node: {key: held[node] for key, held in first.items()} for node in stores} if first else {}


def _keys_in_words(a: Operation, b: Operation) -> str:
    one, two = a.value.get("keys"), b.value.get("keys")
    if not isinstance(one, Mapping) or not isinstance(two, Mapping):
        return ""
    words = [
        f"{key} is {_held(one[key])} on {a.node} and {_held(two.get(key))} on {b.node}"
        for key in one
        if one[key] != two.get(key)
    ]
    return f"; first keys that differ: {'; '.join(words[:_SHOWN_KEYS])}" if words else ""


def _held(entry: Any) -> str:
    if entry is None:
        return "missing"
    if isinstance(entry, list) and len(entry) == 2:
        return f"{entry[1]!r:.60} (revision {entry[0]})"
    return f"{entry!r:.60}"
