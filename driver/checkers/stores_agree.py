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
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from raftmon.driver.checkers.base import Result
from raftmon.driver.checkers.findings import Findings
from raftmon.driver.histories.operation import Operation
from raftmon.setup.util.byte_texts import parse_bytes
from raftmon.setup.util.numeric_order import sort_numerically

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
        findings = Findings()
        queries = [operation for operation in history.operations if operation.f == "store"]
        last = _find_last_responses(queries, findings)
        _compare_hashes(queries, findings)
        _compare_final_states(last, findings)
        nodes = sort_numerically({*self._nodes, *(str(operation.node) for operation in queries)})
        for node in nodes:
            if node not in last:
                attempts = [query for query in queries if query.node == node]
                findings.add("no-answer", f"{node} never reported its hash", attempts[-1:])

        unknown = next((findings.examples[name][0].sentence for name in _DOUBTFUL if name in findings.counts), None)
        return findings.result(
            self.name,
            good=f"{', '.join(nodes)} hold the same store",
            details={"stores": {node: operation.value for node, operation in sort_numerically(last.items())}},
            harmless=_DOUBTFUL,
            unknown=unknown if last else "no node reported its hash",
        )


def is_store(value: Any) -> bool:
    """Whether a value is the revision and the hash of a node's store."""
    return isinstance(value, Mapping) and isinstance(value.get("revision"), int) and value.get("hash") is not None


def _find_last_responses(queries: list[Operation], findings: Findings) -> dict[str, Operation]:
    """Return each node's last response. Report unreadable responses, and revisions that decrease."""
    last: dict[str, Operation] = {}
    for query in queries:
        if not query.ok:
            continue
        if not is_store(query.value):
            findings.add("unreadable", f"{query.node} gave {query.value!r}, which has no revision and hash", [query])
            continue

        revision = query.value["revision"]
        node = str(query.node)
        before = last.get(node, query)
        if revision < before.value["revision"]:
            sentence = f"{node} went back from revision {before.value['revision']} to {revision}"
            findings.add("revision-back", sentence, [before, query])
        last[node] = query
    return last


def _compare_hashes(queries: list[Operation], findings: Findings) -> None:
    """Report responses with different hashes, although their revision and their compaction are the same."""
    by_revision: dict[tuple[Any, Any], dict[Any, Operation]] = {}  # with the first response of each hash
    for query in queries:
        if query.ok and is_store(query.value):
            by_hash = by_revision.setdefault((query.value["revision"], query.value.get("compact_revision")), {})
            by_hash.setdefault(query.value["hash"], query)

    for (revision, _), by_hash in by_revision.items():
        if len(by_hash) < 2:
            continue
        a, b, *_ = by_hash.values()
        hashes = f"{a.value['hash']} and {b.value['hash']}"
        if a.node == b.node:
            findings.add("hash-changed", f"{a.node} had the hashes {hashes}, both at revision {revision}", [a, b])
        else:
            both = f"{a.node} and {b.node} have the hashes {hashes} at revision {revision}"
            findings.add("hash-differs", both + _describe_differing_keys(a, b), [a, b])


def _compare_final_states(last: Mapping[str, Operation], findings: Findings) -> None:
    """Compare the revisions in the nodes' last responses. A node that has applied less of the log is only behind."""
    for a, b in itertools.pairwise(last.values()):
        applied_a = a.value.get("applied")
        applied_b = b.value.get("applied")
        has_indexes = applied_a is not None and applied_b is not None
        if a.value["revision"] == b.value["revision"]:
            if a.value.get("compact_revision") != b.value.get("compact_revision"):
                findings.add("compacted-apart", f"{a.node} and {b.node} were compacted at different revisions", [a, b])
        elif has_indexes and applied_a != applied_b:
            slow = a.node if applied_a < applied_b else b.node
            sentence = (
                f"{slow} had not caught up: {a.node} has applied the log up to {applied_a}, {b.node} up to {applied_b}"
            )
            findings.add("behind", sentence, [a, b])
        else:
            ends = f"{a.node} ends at revision {a.value['revision']}, {b.node} at {b.value['revision']}"
            same = f", though both have applied the log up to index {applied_a}" if has_indexes else ""
            findings.add("revision-differs", ends + same + _describe_differing_keys(a, b), [a, b])


def differing_keys(stores: Mapping[str, Iterable[tuple[str, Any]]], limit: int = 20) -> dict[str, dict[str, Any]]:
    """Return the first keys on which the nodes differ, as node -> key -> content, or None if the node lacks the key.

    Empty if the stores are equal. ``stores`` has (key, content) for each node, in the order of the keys. Stores may
    have any size: they are read in parallel, and only up to the last key returned.
    """
    streams = (zip(itertools.repeat(node), items, strict=False) for node, items in stores.items())

    def key_of(row: tuple[str, tuple[str, Any]]) -> str:
        _node, (key, _content) = row
        return key

    def find_differences() -> Iterator[tuple[str, dict[str, Any]]]:
        """Merge the sorted stores, and yield each key on which they differ, with each node's content or None."""
        for key, rows in itertools.groupby(heapq.merge(*streams, key=lambda row: parse_bytes(key_of(row))), key_of):
            by_node = dict.fromkeys(stores) | {node: content for node, (_, content) in rows}
            first, *others = by_node.values()
            if any(content != first for content in others):
                yield key, by_node

    differences = dict(itertools.islice(find_differences(), limit))
    if not differences:
        return {}
    return {node: {key: by_node[node] for key, by_node in differences.items()} for node in stores}


def _describe_differing_keys(a: Operation, b: Operation) -> str:
    keys_a = a.value.get("keys")
    keys_b = b.value.get("keys")
    if not isinstance(keys_a, Mapping) or not isinstance(keys_b, Mapping):
        return ""
    differences = [
        f"{key} is {_describe_entry(keys_a[key])} on {a.node} and {_describe_entry(keys_b.get(key))} on {b.node}"
        for key in keys_a
        if keys_a[key] != keys_b.get(key)
    ]
    return f"; first keys that differ: {'; '.join(differences[:_SHOWN_KEYS])}" if differences else ""


def _describe_entry(entry: Any) -> str:
    if entry is None:
        return "missing"
    if isinstance(entry, list) and len(entry) == 2:
        revision, value = entry
        return f"{value!r:.60} (revision {revision})"
    return f"{entry!r:.60}"
