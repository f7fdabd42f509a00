"""Describes the traffic that is missing from a recording's messages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.driver.quantities import counted

_SHOWN_PATHS = 3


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


def describe_other_requests(counters: Mapping[str, Any]) -> str:
    """Return a sentence on the requests between nodes that are not Raft, with the largest paths. Empty without any."""
    counts = sorted(counters.get("other_requests", {}).items(), key=lambda item: -item[1]["bytes"])
    if not counts:
        return ""
    shown = [f"{path} {count['bytes']:,} B in {counted(count['requests'], 'request')}" for path, count in counts]
    if len(shown) > _SHOWN_PATHS:
        shown[_SHOWN_PATHS:] = [counted(len(shown) - _SHOWN_PATHS, "smaller path")]
    return f"{sum_other_requests(counters):,} B on the peer port are not Raft: {', '.join(shown)}"


def sum_other_requests(counters: Mapping[str, Any]) -> int:
    """Return the bytes of the requests between nodes that are not Raft, and of their responses."""
    return sum(count["bytes"] for count in counters.get("other_requests", {}).values())
