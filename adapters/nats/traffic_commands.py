"""The effects of JetStream's requests on the keys of buckets (ADR-1 and ADR-8 of nats-architecture-and-design)."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any, NamedTuple

import orjson

from raftmon.adapters.nats.client import OUTCOMES
from raftmon.adapters.outcomes import judge
from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.effects import (
    ALL_KEYS,
    DELETE,
    FAIL,
    INFO,
    OK,
    READ,
    WRITE,
    BroadEffect,
    Effect,
    Impact,
    ObservedEffect,
    Proof,
    Reach,
    key_of,
    keys_under,
)

_PUT = "put"
_DIRECT_GET = "DIRECT.GET"
_GET = "STREAM.MSG.GET"
_INFO = "STREAM.INFO"
_CREATE = "STREAM.CREATE"
_OTHER = "other JetStream requests"

_KEY = re.compile(r"\$KV\.[^.]+\..+")
_API = re.compile(r"\$JS\.([^.]+\.)??API\.(.+)")
_ON_STREAM = re.compile(r"(DIRECT\.GET|STREAM\.(?:MSG\.)?[A-Z]+)\.(.+)")
_HARMLESS = re.compile(r"INFO$|CONSUMER\.|META\.LEADER\.|STREAM\.(NAMES|LIST|SNAPSHOT|LEADER|PEER)\b")
_STREAM_PREFIX = "KV_"
_STATUS = ""  # its name among the header fields
_KNOWN_HEADERS = re.compile(r"(?!Nats-)|Nats-(Expected-|Msg-Id$|TTL$|Rollup$)", re.IGNORECASE)
_DELETION_HEADERS = frozenset(("KV-Operation", "Nats-Marker-Reason"))
_CLOCK_SLACK_NS = 100_000_000


class NatsRequest(NamedTuple):
    """A request. ``target`` is the key of a put, and otherwise the rest of the subject from the bucket's name on."""

    kind: str
    target: str
    headers: dict[str, str]
    body: bytes
    call_ns: int


class NatsReply(NamedTuple):
    """The first message to a request's inbox."""

    headers: dict[str, str]
    body: bytes


class BucketSettings:
    """The configurations of the buckets' streams, as far as responses have shown them."""

    def __init__(self) -> None:
        self.configs: dict[str, dict[str, Any]] = {}

    def least_lifetime_ns(self, bucket: str) -> int | None:
        """Return how long the server keeps a key's newest value at least. None means forever."""
        config = self.configs.get(bucket)
        if config is None or config.get("retention") != "limits":
            return 0
        has_size_limit = max(config.get("max_msgs", 0), config.get("max_bytes", 0)) > 0
        if has_size_limit and config.get("discard") != "new":  # a full stream drops old messages at any time
            return 0
        max_age_ns = int(config.get("max_age", 0))
        return max(0, max_age_ns - _CLOCK_SLACK_NS) if max_age_ns else None


def parse_headers(raw: bytes) -> dict[str, str]:
    """Return a message's header fields, and its status under an empty name."""
    if not raw:
        return {}
    status_line, *lines = raw.decode("latin-1").split("\r\n")
    fields = {}
    for line in lines:
        name, _, value = line.partition(":")
        if name:
            fields[name] = value.strip()
    fields[_STATUS] = status_line.removeprefix("NATS/1.0").strip()[:3]  # "404" of "NATS/1.0 404 Not Found"
    return fields


def classify(subject: str) -> tuple[str, str]:
    """Return the kind and the target of a request. The kind is empty if it does not concern a bucket.

    For example, ``$JS.API.STREAM.INFO.KV_users`` has the kind ``STREAM.INFO`` and the target ``users``.
    """
    if _KEY.match(subject):
        return _PUT, subject
    if subject.startswith("$JS.SNAPSHOT.RESTORE."):
        return _OTHER, ""
    api = _API.match(subject)
    if api is None:
        return "", ""
    domain, endpoint = api.groups()
    if _HARMLESS.match(endpoint):
        return "", ""
    on_stream = _ON_STREAM.match(endpoint)
    if on_stream is None:
        return _OTHER, ""

    kind, stream = on_stream.groups()
    if domain:  # it may be the server's own or another one, so the target is unknown
        only_reads = kind in (_DIRECT_GET, _GET, _INFO)
        return ("", "") if only_reads else (_OTHER, "")
    if not stream.startswith(_STREAM_PREFIX):
        return "", ""
    return kind, stream.removeprefix(_STREAM_PREFIX)


def outcome_of(request: NatsRequest, reply: NatsReply | None) -> int:
    """Return OK if a request took effect, FAIL if it certainly did not, and INFO if that is unknown."""
    if reply is None:
        return INFO
    if reply.headers.get(_STATUS) == "503":  # no server took it
        return FAIL
    if request.kind != _PUT:
        return OK

    try:
        acknowledgement = dict(orjson.loads(reply.body))
    except (ValueError, TypeError):
        return INFO
    if error := acknowledgement.get("error"):
        is_refused = error.get("code") == HTTPStatus.BAD_REQUEST or judge(OUTCOMES, str(error.get("err_code")), "")
        return FAIL if is_refused else INFO
    if acknowledgement.get("duplicate"):
        return FAIL
    return OK if acknowledgement.get("seq") else INFO


def read_effects(settings: BucketSettings, request: NatsRequest, reply: NatsReply | None) -> Iterator[Effect]:
    """Yield the effects of a request. ``reply`` is None unless it succeeded."""
    if request.kind == _PUT:
        yield from _put(settings, request, reply)
    elif request.kind in (_DIRECT_GET, _GET):
        if reply is not None:
            yield from _get(request, reply)
    elif request.kind == _OTHER:
        # An unknown request may have changed any configuration, key or sequence number.
        settings.configs.clear()
        yield BroadEffect(Impact.RENUMBERS, ALL_KEYS, all_spaces=True)
    else:
        yield from _manage_stream(settings, request, reply)


def _keys_of(bucket: str) -> Reach:
    return keys_under(f"$KV.{bucket}.")


def _manage_stream(settings: BucketSettings, request: NatsRequest, reply: NatsReply | None) -> Iterator[Effect]:
    """Track a bucket's configuration through a request about its stream, and yield the effect on its keys."""
    bucket = request.target
    response = {} if reply is None else orjson.loads(reply.body)
    if "config" in response:
        settings.configs[bucket] = response["config"]
    elif reply is None and request.kind != _INFO:
        settings.configs.pop(bucket, None)  # the request may have changed it

    # Clients create a bucket to open it, and that changes no existing one.
    if request.kind not in (_INFO, _CREATE):
        yield BroadEffect(Impact.RENUMBERS, _keys_of(bucket))


def _put(settings: BucketSettings, request: NatsRequest, reply: NatsReply | None) -> Iterator[Effect]:
    """Yield the effects of a message to ``$KV.bucket.key``: a write or a deletion, and when the value may expire."""
    key = request.target
    bucket = key.split(".")[1]
    headers = request.headers
    config = settings.configs.get(bucket, {})
    is_rewritten = any(config.get(name) for name in ("subject_transform", "sources", "mirror"))
    has_wildcard = "*" in key or ">" in key
    has_known_headers = all(map(_KNOWN_HEADERS.match, headers)) and headers.get("Nats-Rollup", "sub") == "sub"
    if is_rewritten or has_wildcard or not has_known_headers:
        # The effect cannot be predicted: any key of the bucket may have another value and version.
        yield BroadEffect(Impact.RENUMBERS, _keys_of(bucket))
        return

    if "Nats-TTL" in headers and config.get("max_msgs_per_subject") != 1 and "Nats-Rollup" not in headers:
        # When this message expires, an older value of the key is the newest one again.
        yield BroadEffect(Impact.RENUMBERS, key, is_lasting=True)
    if not _DELETION_HEADERS.isdisjoint(headers):
        yield ObservedEffect(DELETE, key)
        return

    lifetime_ns = 0 if "Nats-TTL" in headers else settings.least_lifetime_ns(bucket)
    if lifetime_ns is not None:
        yield BroadEffect(Impact.EXPIRES, key, lifetime_ns)
    version = 0 if reply is None else orjson.loads(reply.body)["seq"]
    yield ObservedEffect(WRITE, key, text(request.body), version=version, proof=Proof.NO_EARLIER_EXPIRY)


def _requested_key(request: NatsRequest) -> str | None:
    """Return the key whose newest value a get requests. None if it requests something else.

    The key is either in the subject, after the bucket's name, or in the body's ``last_by_subj``.
    """
    bucket, _, key = request.target.partition(".")
    if request.body:
        options = {name: value for name, value in orjson.loads(request.body).items() if value}
        if key or options.keys() != {"last_by_subj"}:
            return None
        key = key_of(options["last_by_subj"].encode())
    has_wildcard = "*" in key or ">" in key
    return key if key.startswith(f"$KV.{bucket}.") and not has_wildcard else None


def _get(request: NatsRequest, reply: NatsReply) -> Iterator[Effect]:
    """Yield the read that a get shows.

    A direct get returns the stored message itself, the other kind wraps it in JSON.
    """
    key = _requested_key(request)
    if key is None:
        return

    if request.kind == _DIRECT_GET:
        headers, body = reply
        version = int(headers.get("Nats-Sequence", 0))
        is_absent = headers.get(_STATUS) == "404"
    else:
        response = orjson.loads(reply.body)
        stored = response.get("message", {})
        headers = parse_headers(base64.b64decode(stored.get("hdrs", "")))
        body = base64.b64decode(stored.get("data", ""))
        version = stored.get("seq", 0)
        is_absent = response.get("error", {}).get("code") == HTTPStatus.NOT_FOUND

    late = request.kind == _DIRECT_GET  # any replica may answer it
    if is_absent or not _DELETION_HEADERS.isdisjoint(headers):
        yield ObservedEffect(READ, key, may_be_late=late)
    elif version:
        yield ObservedEffect(READ, key, text(body), version=version, may_be_late=late)
