"""The meaning of each error of etcd 3.4 and 3.5 for a write: it certainly had no effect, or its outcome is unknown.

The messages are from etcd's ``api/v3rpc/rpctypes/error.go`` and ``server/etcdserver/errors.go``. Whether an error is
definite depends on where ``v3_server.go`` returns it: before the proposal (definite) or after it (unknown).
"""

from __future__ import annotations

from raftmon.adapters.outcomes import Row

# Any other UNAVAILABLE error. It comes from gRPC, not from etcd.
BROKEN = Row("UNAVAILABLE", "", False, "the connection broke while the answer was awaited")
# From gRPC: its load-balancing policy had no connection for the call, so nothing was sent.
UNREACHABLE = Row("UNAVAILABLE", "failed to connect to all addresses", True, "no connection, so nothing was sent")

ETCD = (
    UNREACHABLE,
    Row("UNAVAILABLE", "etcdserver: request timed out", False, "proposed, no answer from the log in time"),
    Row("UNAVAILABLE", "etcdserver: server stopped", False, "stopped while the proposal was under way"),
    Row("UNAVAILABLE", "etcdserver: leader changed", False, "the proposal may have been passed on before"),
    # Only the renewal of a lease returns this to clients that do not require a leader. A leader may have received it
    # before.
    Row("UNAVAILABLE", "etcdserver: no leader", False, "a renewal may have reached a leader that is gone"),
    Row("UNAVAILABLE", "etcdserver: not capable", True, "refused before it was proposed"),
    Row("UNAVAILABLE", "etcdserver: unhealthy cluster", True, "membership change refused before it was proposed"),
    BROKEN,
    Row("DEADLINE_EXCEEDED", "", False, "no answer in time"),
    Row("CANCELLED", "", False, "the call was cut off"),
    # The quota is checked twice. The second check comes after the put was applied, so it *did* happen then.
    Row("RESOURCE_EXHAUSTED", "database space exceeded", False, "may be applied and refused all the same"),
    Row("RESOURCE_EXHAUSTED", "etcdserver: too many requests", True, "refused before it was proposed"),
    Row("RESOURCE_EXHAUSTED", "grpc: received message larger than max", True, "etcd's gRPC refused it unread"),
    Row("UNKNOWN", "raft proposal dropped", True, "the node's own raft refused it"),
    Row("INVALID_ARGUMENT", "", True, "refused before it was proposed, or as a whole when applied"),
    Row("NOT_FOUND", "", True, "refused as a whole when applied"),
    Row("FAILED_PRECONDITION", "", True, "refused as a whole"),
    Row("OUT_OF_RANGE", "", True, "a revision that is compacted or to come: refused as a whole"),
    Row("PERMISSION_DENIED", "", True, "refused as a whole"),
    Row("UNAUTHENTICATED", "", True, "refused before it was proposed"),
    Row("UNIMPLEMENTED", "", True, "there is no such call"),
)

_CODES = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED",
    "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip


def code_name(code: int) -> str:
    """Return gRPC's name of a status code (google.rpc.Code)."""
    return _CODES[code] if code < len(_CODES) else "UNKNOWN"
