"""Follows etcd's leases in a capture, to know from when on their keys may vanish."""

from __future__ import annotations

from dataclasses import dataclass, field

from raftmon.driver.analysis.captures.effects import BroadEffect, Impact, TimedEffect

_MOST_REMEMBERED = 100_000  # leases and keys
_SECOND_NS = 1_000_000_000


@dataclass(slots=True)
class _Lease:
    earliest_end_ns: int
    expiries: list[TimedEffect] = field(default_factory=list)


class CapturedLeases:
    """The leases whose grant was captured. Any other lease may end at any time."""

    def __init__(self) -> None:
        self._leases: dict[int, _Lease] = {}
        self._remembered = 0

    def grant(self, lease_id: int, ttl_s: int, call_ns: int) -> None:
        """Note a new lease. etcd's checkpoints round the remaining time down to seconds."""
        self._make_room()
        self._leases.setdefault(lease_id, _Lease(call_ns + (ttl_s - 1) * _SECOND_NS))

    def attach(self, lease_id: int, expiry: TimedEffect) -> None:
        """Postpone the expiry of a key until its lease may end."""
        self._make_room()
        if (lease := self._leases.get(lease_id)) is not None:
            lease.expiries.append(expiry)
            _set_due(expiry, lease.earliest_end_ns)

    def revoke(self, lease_id: int, call_ns: int) -> None:
        """Note a request that may end a lease."""
        lease = self._leases.get(lease_id)
        if lease is not None and call_ns < lease.earliest_end_ns:
            lease.earliest_end_ns = call_ns
            for expiry in lease.expiries:
                _set_due(expiry, call_ns)

    def _make_room(self) -> None:
        """Count one more lease or key. Beyond the limit, forget all leases, whose keys may then vanish at any time."""
        self._remembered += 1
        if self._remembered > _MOST_REMEMBERED:
            for lease_id in self._leases:
                self.revoke(lease_id, call_ns=0)
            self._leases.clear()
            self._remembered = 0


def _set_due(expiry: TimedEffect, due_ns: int) -> None:
    expiry.effect = BroadEffect(Impact.EXPIRES, expiry.effect.reach, max(0, due_ns - expiry.call_ns))
