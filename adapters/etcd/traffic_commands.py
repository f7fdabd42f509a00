"""The effects of etcd's calls on keys. Numbers are those of the fields in rpc.proto and kv.proto."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.conversation import NotUnderstood
from raftmon.driver.tools.captures.effects import (
    AFTER_ALL_KEYS,
    CAS,
    DELETE,
    READ,
    WRITE,
    BroadEffect,
    Effect,
    Impact,
    ObservedEffect,
    Proof,
    Reach,
    TimedEffect,
    key_of,
    keys_under,
)
from raftmon.monitor.raft.codecs.protobuf_message import message

Message = dict[int, list[Any]]
_MAX_KEYS = 1_000_000
_MAX_REMEMBERED = 100_000  # leases and their keys
_SECOND_NS = 1_000_000_000
_PLAIN_RANGE = frozenset((1, 2, 3, 5, 6, 7))
_FILTERED_RANGE = _PLAIN_RANGE | {10, 11, 12, 13}  # by revisions
_PUT_FIELDS = frozenset((1, 2, 3, 4, 6))
_THREE_FIELDS = frozenset((1, 2, 3))
_COMPARE_FIELDS = frozenset(range(1, 9))
# The fields of RequestOp
_RANGE = 1
_PUT = 2
_DELETE_RANGE = 3
_TXN = 4
# Other fields
_HEADER = 1  # of every response
_COMPARE, _SUCCESS, _FAILURE = range(1, 4)  # TxnRequest
_SUCCEEDED, _RESPONSES = range(2, 4)  # TxnResponse
_RANGE_END = 2  # RangeRequest and DeleteRangeRequest
_SERIALIZABLE = 7  # RangeRequest
_KVS, _MORE = range(2, 4)  # RangeResponse
_DELETED = 2  # DeleteRangeResponse
_KV_MOD_REVISION = 3
_KV_VALUE = 5
_KV_LEASE = 6
_PUT_VALUE = 2
_PUT_LEASE = 3
_PUT_IGNORE_LEASE = 6
_COMPARE_RESULT, _COMPARE_TARGET, _COMPARE_KEY, _FIRST_OPERAND = range(1, 5)
# The targets of a Compare, in the order of their operands' fields
_TARGET_VERSION, _TARGET_CREATE, _TARGET_MOD, _TARGET_VALUE = range(4)
_HAS_LEASE = Proof.VALUE
_HAS_NO_LEASE = Proof.NO_EARLIER_EXPIRY


def last_field(fields: Message, number: int, default: Any = 0) -> Any:
    """Return the value of a field that is not repeated."""
    return fields[number][-1] if number in fields else default


def key_field(fields: Message, number: int = 1) -> str:
    """Return a field that holds a key."""
    return key_of(fields[number][-1]) if number in fields else ""


def revision_of(response: Message) -> int:
    """Return the revision in a response's header."""
    return int(last_field(message(last_field(response, 1, b"")), 3))


def range_of(request: Message) -> Reach:
    """Return the keys from field 1 up to field 2."""
    end = key_field(request, 2)
    return key_field(request), AFTER_ALL_KEYS if end == "\0" else end


def _has_only(request: Message, known: frozenset[int]) -> bool:
    """Whether all other fields have their default."""
    return known.issuperset(request) or not any(values[-1] for number, values in request.items() if number not in known)


class KnownRevisions:
    """What the responses of a server have shown of the keys: the newest revision and value of each."""

    def __init__(self) -> None:
        self.newest: dict[str, tuple[int, str | None]] = {}
        self.leased: list[tuple[str, int]] = []  # keys of the current request, with their leases

    def note(self, key: str, revision: int, value: str | None) -> None:
        """Note that a key had a value at a revision."""
        if len(self.newest) >= _MAX_KEYS:
            self.newest.clear()  # what a condition on a revision requires is unknown then
        newest_revision, _ = self.newest.get(key, (1, None))  # revisions begin at 1, and 0 means unknown
        if revision >= newest_revision:
            self.newest[key] = (revision, value)


@dataclass(slots=True)
class _Lease:
    earliest_end_ns: int
    expiries: list[TimedEffect] = field(default_factory=list)


class CapturedLeases:
    """The leases whose grant was captured, to know from when on their keys may vanish. Others may end at any time."""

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
        if self._remembered > _MAX_REMEMBERED:
            for lease_id in self._leases:
                self.revoke(lease_id, call_ns=0)
            self._leases.clear()
            self._remembered = 0


def _set_due(expiry: TimedEffect, due_ns: int) -> None:
    expiry.effect = BroadEffect(Impact.EXPIRES, expiry.effect.reach, max(0, due_ns - expiry.call_ns))


Row = Callable[[KnownRevisions, Message, Message | None], Iterator[Effect]]
"""(revisions, request, response or None) -> effects."""


def _range(revisions: KnownRevisions, request: Message, response: Message | None) -> Iterator[Effect]:
    """Yield a read for each key that a Range call returned, and what the call proves about absent keys."""
    if response is None or not _has_only(request, _FILTERED_RANGE):
        return

    is_serializable = _SERIALIZABLE in request and bool(request[_SERIALIZABLE][-1])
    listed = []
    for raw in response.get(_KVS, ()):
        pair = message(raw)
        key = key_field(pair)
        value = text(last_field(pair, _KV_VALUE, b""))
        revision = last_field(pair, _KV_MOD_REVISION)
        revisions.note(key, revision, value)
        listed.append(key)
        proof = _HAS_LEASE if _KV_LEASE in pair else _HAS_NO_LEASE
        yield ObservedEffect(READ, key, value, None, revision, is_serializable, proof)

    # A key that was not returned is absent only if no filter and no limit can have hidden it.
    if _RANGE_END not in request:
        if not listed and _has_only(request, _PLAIN_RANGE):
            yield ObservedEffect(READ, key_field(request), may_be_late=is_serializable)
    elif not is_serializable and not last_field(response, _MORE) and _has_only(request, _PLAIN_RANGE):
        yield BroadEffect(Impact.LISTS, range_of(request), listed=frozenset(listed))


def _put(revisions: KnownRevisions, request: Message, response: Message | None) -> Iterator[Effect]:
    """Yield the write of a Put call. With an option that is not modelled, its effect on the key is unknown."""
    key = key_field(request)
    if not _has_only(request, _PUT_FIELDS):
        yield BroadEffect(Impact.UNKNOWN, key)
        return

    if lease := last_field(request, _PUT_LEASE):
        revisions.leased.append((key, lease))
    value = text(last_field(request, _PUT_VALUE, b""))
    revision = 0 if response is None else revision_of(response)
    revisions.note(key, revision, value)

    # A put detaches the key from its earlier lease, unless it asks to keep it.
    proof = Proof.VALUE if last_field(request, _PUT_IGNORE_LEASE) else Proof.NO_EARLIER_EXPIRY
    yield ObservedEffect(WRITE, key, value, version=revision, proof=proof)


def _delete_range(_: KnownRevisions, request: Message, response: Message | None) -> Iterator[Effect]:
    """Yield the effect of a DeleteRange call, on a range or a single key. Raises NotUnderstood for unknown fields."""
    if not _has_only(request, _THREE_FIELDS):
        raise NotUnderstood
    if last_field(request, _RANGE_END):
        yield BroadEffect(Impact.REMOVES, range_of(request))
    elif _RANGE_END in request:  # an empty end may mean one key, or all from it on
        yield BroadEffect(Impact.MAY_REMOVE, (key_field(request), AFTER_ALL_KEYS))
    else:
        existed = None if response is None else bool(last_field(response, _DELETED))
        yield ObservedEffect(DELETE, key_field(request), found=existed)


def _txn(revisions: KnownRevisions, request: Message, response: Message | None) -> Iterator[Effect]:
    """Yield the effects of the branch that a transaction took, or of both if it has no response.

    A condition that held becomes a compare-and-set if the branch writes its key, and a read otherwise.
    """
    if not _has_only(request, _THREE_FIELDS):
        raise NotUnderstood
    if response is None:
        yield from _branch(revisions, request.get(_SUCCESS, []) + request.get(_FAILURE, []), None)
        return
    if not last_field(response, _SUCCEEDED):
        yield from _branch(revisions, request.get(_FAILURE, []), response)
        return

    expected = _expected(revisions, request)
    # A condition and a put are one cas only if no deletion comes between them.
    has_deleted = False
    for effect in _branch(revisions, request.get(_SUCCESS, []), response):
        if isinstance(effect, BroadEffect) or effect.f == DELETE:
            has_deleted = True
        elif effect.f == WRITE and effect.key in expected and not has_deleted:
            effect = ObservedEffect(
                CAS, effect.key, [expected.pop(effect.key), effect.value], version=effect.version, proof=effect.proof
            )
        yield effect
    for key, value in expected.items():
        yield ObservedEffect(READ, key, value, may_be_late=_is_serializable(request))


def _is_serializable(request: Message) -> bool:
    """Whether a member answers a transaction from its own data: if all its operations are serializable reads."""
    operations = map(message, request.get(_SUCCESS, []) + request.get(_FAILURE, []))
    return all(last_field(message(last_field(operation, _RANGE, b"")), _SERIALIZABLE) for operation in operations)


def _branch(revisions: KnownRevisions, operations: list[bytes], response: Message | None) -> Iterator[Effect]:
    """Yield the effects of the encoded ``operations`` of one branch. ``response`` is that of the whole transaction."""
    results = [None] * len(operations) if response is None else response.get(_RESPONSES, [])
    for raw, result in zip(operations, results, strict=True):
        # An operation has one field, whose number is its kind. Its result is in a field of the same number.
        for kind, (body,) in message(raw).items():
            inner_response = None
            if response is not None and result is not None:
                inner_response = message(last_field(message(result), kind, b""))
                inner_response[_HEADER] = response[_HEADER]  # the outer header has the revision of all changes
            request = message(body)
            if kind == _TXN:
                request.pop(_COMPARE, None)  # these conditions were evaluated before the outer operations
            yield from _OPERATIONS[kind](revisions, request, inner_response)


def _expected(revisions: KnownRevisions, request: Message) -> dict[str, str | None]:
    """Return the values that a transaction's conditions require, by key. None means that the key is absent."""
    expected: dict[str, str | None] = {}
    for raw in request.get(_COMPARE, ()):
        compare = message(raw)
        key = key_field(compare, _COMPARE_KEY)
        target = last_field(compare, _COMPARE_TARGET)
        tests_equality = not last_field(compare, _COMPARE_RESULT)
        if not tests_equality or not _COMPARE_FIELDS.issuperset(compare):
            continue

        if target == _TARGET_VALUE:
            expected[key] = text(last_field(compare, _FIRST_OPERAND + target, b""))
        elif target in (_TARGET_VERSION, _TARGET_CREATE, _TARGET_MOD):
            operand = last_field(compare, _FIRST_OPERAND + target)
            known_revision, known_value = revisions.newest.get(key, (0, None))
            if not operand:  # only an absent key has version or revision 0
                expected[key] = None
            elif target == _TARGET_MOD and operand == known_revision:
                expected[key] = known_value
    return expected


def _acquire(_: KnownRevisions, request: Message, _response: Message | None) -> Iterator[Effect]:
    """LockRequest and CampaignRequest: 1 name. The server creates a key below it."""
    yield BroadEffect(Impact.UNKNOWN, keys_under(key_field(request) + "/"))


def _unlock(_: KnownRevisions, request: Message, _response: Message | None) -> Iterator[Effect]:
    """UnlockRequest: 1 key."""
    yield ObservedEffect(DELETE, key_field(request))


def _change_leader_key(_: KnownRevisions, request: Message, _response: Message | None) -> Iterator[Effect]:
    """ProclaimRequest and ResignRequest: 1 leader, which has 2 key."""
    yield BroadEffect(Impact.UNKNOWN, key_field(message(last_field(request, 1, b"")), 2))


_OPERATIONS: dict[int, Row] = {_RANGE: _range, _PUT: _put, _DELETE_RANGE: _delete_range, _TXN: _txn}
KV = "/etcdserverpb.KV/"
METHODS: dict[str, Row] = {
    KV + "Range": _range,
    KV + "Put": _put,
    KV + "DeleteRange": _delete_range,
    KV + "Txn": _txn,
    "/v3lockpb.Lock/Lock": _acquire,
    "/v3lockpb.Lock/Unlock": _unlock,
    "/v3electionpb.Election/Campaign": _acquire,
    "/v3electionpb.Election/Proclaim": _change_leader_key,
    "/v3electionpb.Election/Resign": _change_leader_key,
}
GRANT = "/etcdserverpb.Lease/LeaseGrant"
REVOKE = "/etcdserverpb.Lease/LeaseRevoke"
HARMLESS = (
    *(f"/etcdserverpb.{service}/" for service in ("Watch", "Lease", "Cluster", "Maintenance", "Auth")),
    KV + "Compact",
    KV + "RangeStream",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
)
"""The beginnings of the other methods that change no key."""
