"""The interface for declaring a system's API: ``from raftmon.search import Api, RequestKind`` (docs/search.md)."""

from __future__ import annotations

from raftmon.adapters.api_spec import (
    ANY,
    Api,
    ApiClient,
    ApiObject,
    Call,
    NotDone,
    Observer,
    Overtaken,
    RequestKind,
    waits_until,
)

__all__ = [
    "ANY",
    "Api",
    "ApiClient",
    "ApiObject",
    "Call",
    "NotDone",
    "Observer",
    "Overtaken",
    "RequestKind",
    "waits_until",
]
