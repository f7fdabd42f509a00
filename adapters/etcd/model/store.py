"""The model of the keys, with their history, their leases, and the locks and elections that are made of them."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmon.adapters.etcd.model.operations import (
    expect_pair,
    kind_of,
    range_of,
    to_arguments,
    to_bytes,
    to_expected,
    to_text,
    validate,
    walk,
)
from raftmon.adapters.etcd.model.outcome import Condition, Expected, Refused
from raftmon.adapters.etcd.semantics import Keys, apply_request, is_in_range

MAX_TTL_S = 9_000_000_000
COMPACTED = "required revision has been compacted"
_EXTENSION_S = 60
"""How much a new leader may add to a lease."""
_PUT, _DELETE = range(2)  # the types of events, and the filters that remove them


class GrantedLease(NamedTuple):
    """A lease's granted time, and what it had left when its grant or its last renewal was sent."""

    ttl_s: int
    left_s: int
    renewed_s: float


class StoreRevision(NamedTuple):
    """All ``keys`` at a revision, and the ``changed`` ones in the order of their events."""

    keys: Keys
    changed: tuple[str, ...] = ()


@dataclass
class Store:
    """Methods that take a request apply it and return the expected response, or raise Refused.

    ``sent_s`` and ``received_s`` are the times of the request.
    """

    most_operations: int = 128
    most_bytes: float = math.inf
    revision: int = 1
    compacted: int = -1
    history: dict[int, StoreRevision] = field(default_factory=lambda: {1: StoreRevision({})})
    leases: dict[int, GrantedLease] = field(default_factory=dict)
    hashes: dict[int, int] = field(default_factory=dict)
    sent_s: float = 0.0
    received_s: float = 0.0

    @property
    def keys(self) -> Keys:
        """The current keys, as ``semantics.py`` has them."""
        return self.history[self.revision].keys

    def list_attached(self, lease: int) -> list[str]:
        """Return the keys of a lease, in their order."""
        return sorted(key for key, pair in self.keys.items() if lease and pair[-1] == lease)

    def check_revision(self, revision: int) -> None:
        """Raise Refused unless a revision can be read."""
        if revision > self.revision:
            raise Refused("required revision is a future revision")
        if 0 < revision < self.compacted:
            raise Refused(COMPACTED)

    def operate(self, request: Any) -> Expected:
        """Apply a read, a put, a delete or a transaction."""
        validate(request, self.most_operations)
        if request.ByteSize() > self.most_bytes:
            raise Refused("request is too large")
        past = sorted({part.revision for part, _ in walk(request) if kind_of(part) == "get" and part.revision > 0})
        for revision in past:
            self.check_revision(revision)
        return to_expected(request, self._apply(kind_of(request), to_arguments(request), *past))

    def _apply(self, kind: str, arguments: Mapping[str, Any], *past: int) -> Any:
        state: dict[str, Any] = {
            "keys": self.keys,
            "events": [],
            "leases": {lease: [lease, None] for lease in self.leases},
            "past": [[revision, self.history[revision].keys] for revision in past],
        }
        status, result = apply_request(state, kind, arguments, self.revision + 1, most_events=None)
        if status == "no":
            raise Refused(result)
        if state["events"]:
            self.revision += 1
            self.history[self.revision] = StoreRevision(state["keys"], tuple(key for _, _, key, _ in state["events"]))
        return result

    def _delete(self, *keys: str) -> None:
        self._apply("txn", {"if": [], "then": [["delete", {"range": [key, ""]}] for key in keys]})

    def compact(self, request: Any) -> Expected:
        self.check_revision(request.revision)
        if request.revision <= self.compacted:
            raise Refused(COMPACTED)
        self.compacted = request.revision
        return {}

    def hash_history(self, request: Any, response: Any) -> Expected:
        """A revision has one hash, on every node and at any time. Only a compaction changes it, and not at once."""
        self.check_revision(request.revision)
        revision = request.revision or self.revision
        expected = {"compact_revision": self.compacted, "hash_revision": revision}
        return expected | {"hash": self.hashes.setdefault(revision, response.hash)} if self.compacted < 0 else expected

    def list_events(self, watch: Any, first: int) -> Iterator[Expected]:
        """Yield the events that a WatchCreateRequest gets from the revision ``first`` on."""
        watched = range_of(watch)
        for revision in range(first, self.revision + 1):
            keys, changed = self.history[revision]
            for key in changed:
                kind = _PUT if key in keys else _DELETE
                if not is_in_range(key, watched) or kind in watch.filters:
                    continue
                previous = self.history[revision - 1].keys.get(key) if watch.prev_kv else None
                yield {
                    "type": kind,
                    "kv": expect_pair([key, *keys.get(key, ["", 0, revision, 0, 0])]),
                    "prev_kv": previous and expect_pair([key, *previous]),
                }

    def grant(self, request: Any, response: Any) -> Expected:
        """LeaseGrant creates a lease. Without an ID in the request, the server chooses one."""
        if request.TTL > MAX_TTL_S:
            raise Refused("too large lease TTL")
        if request.ID in self.leases:
            raise Refused("lease already exists")
        taken = {0, *self.leases}
        ttl_s = max(request.TTL, min(response.TTL, _EXTENSION_S))  # etcd raises it to 1.5 election timeouts
        self.leases[request.ID or response.ID] = GrantedLease(ttl_s, ttl_s, self.sent_s)
        return {
            "ID": request.ID or Condition("a new ID", lambda lease: lease not in taken),
            "TTL": ttl_s,
        }

    def end_lease(self, lease: int) -> None:
        """Remove a lease that was revoked or has expired, with its keys."""
        if self.leases.pop(lease, None) is None:
            raise Refused("lease not found")
        self._delete(*self.list_attached(lease))

    def revoke(self, request: Any) -> Expected:
        """LeaseRevoke deletes a lease's keys in one revision."""
        self.end_lease(request.ID)
        return {}

    def renew(self, request: Any) -> Expected:
        """LeaseKeepAlive answers with a TTL of 0 if the lease does not exist."""
        if (lease := self.leases.get(request.ID)) is None:
            return {"ID": request.ID, "TTL": 0}
        self.leases[request.ID] = GrantedLease(lease.ttl_s, lease.ttl_s, self.sent_s)
        return {"ID": request.ID, "TTL": lease.ttl_s}

    def describe_lease(self, request: Any) -> Expected:
        """LeaseTimeToLive answers with a TTL of -1 if the lease does not exist."""
        if (lease := self.leases.get(request.ID)) is None:
            return {"ID": request.ID, "TTL": -1}
        least_s = int(lease.left_s - (self.received_s - lease.renewed_s))
        most_s = lease.left_s + _EXTENSION_S
        return {
            "ID": request.ID,
            "grantedTTL": lease.ttl_s,
            "TTL": Condition(f"{least_s} to {most_s}", lambda ttl_s: least_s <= ttl_s <= most_s),
            "keys": set(map(to_bytes, self.list_attached(request.ID))) if request.keys else set(),
        }

    def list_leases(self, _request: Any) -> Expected:
        """LeaseLeases lists the IDs of all leases."""
        return {"leases": [{"ID": lease} for lease in sorted(self.leases)]}

    def campaign(self, request: Any) -> Expected:
        """Join the queue of an election or a lock. The response comes once the earlier keys are gone."""
        key = f"{to_text(request.name)}/{request.lease:x}"
        value = to_text(getattr(request, "value", b""))
        if key not in self.keys or self.keys[key][0] != value:
            self._apply("put", {"key": key, "value": value, "lease": request.lease})
        leader = {"name": request.name, "key": to_bytes(key), "rev": self.keys[key][1], "lease": request.lease}
        return {"key": to_bytes(key), "leader": leader}

    def unlock(self, request: Any) -> Expected:
        """Unlock deletes the lock's key, even if another client holds it."""
        self._delete(to_text(request.key))
        return {}

    def _is_candidate(self, request: Any) -> bool:
        if not request.HasField("leader"):
            raise Refused("field must be provided")
        pair = self.keys.get(to_text(request.leader.key))
        return pair is not None and pair[1] == request.leader.rev

    def proclaim(self, request: Any) -> Expected:
        """Proclaim changes the value of a candidate's key."""
        if not self._is_candidate(request):
            raise Refused("election: not leader")
        leader = request.leader
        self._apply("put", {"key": to_text(leader.key), "value": to_text(request.value), "lease": leader.lease})
        return {}

    def resign(self, request: Any) -> Expected:
        """Resign deletes a candidate's key, unless it was created again since the campaign."""
        if self._is_candidate(request):
            self._delete(to_text(request.leader.key))
        return {}

    def find_elected(self, request: Any) -> Expected:
        """Leader returns the candidate whose key was created first."""
        candidates = [[key, *pair] for key, pair in self.keys.items() if key.startswith(f"{to_text(request.name)}/")]
        if not candidates:
            raise Refused("election: no leader")
        return {"kv": expect_pair(min(candidates, key=lambda pair: pair[2]))}
