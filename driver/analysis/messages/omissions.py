"""Describes the traffic that is missing from a recording's messages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.driver.quantities import counted


def describe_omissions(counters: Mapping[str, Any]) -> list[str]:
    """Return a clause for each reason why messages are missing. ``counters`` are the decoder's, from the metadata."""
    clauses = []
    if size := counters.get("unparsed_bytes"):
        first_error = counters.get("unparsed_first") or counters.get("codec_failure")
        cause = f" (first error: {first_error})" if first_error else ""
        clauses.append(f"{size:,} B could not be parsed{cause}")
    if size := counters.get("hole_bytes"):
        clauses.append(f"{size:,} B were sent but not captured")
    if size := counters.get("skipped_bytes"):
        clauses.append(f"{size:,} B were skipped to find the start of a message")
    if count := counters.get("lost_at_join"):
        clauses.append(f"{counted(count, 'message')} of connections that were already open could not be decoded")
    if size := counters.get("tls_bytes"):
        clauses.append(f"{size:,} B are TLS, whose messages raftmon cannot read")
    # Next to Raft messages, other protocols are normal: clients' requests, or health checks between peers.
    if (size := counters.get("foreign_bytes")) and not counters.get("messages") and not counters.get("tls_bytes"):
        clauses.append(f"{size:,} B are in a protocol that no codec recognized (see --codec)")
    return clauses
