"""The refusals that follow from a request's context: its user, the node's role, the quorum and the alarms."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from raftmon.adapters.etcd.model.accounts import READ, ROOT, WRITE, Accounts
from raftmon.adapters.etcd.model.call import ANONYMOUS, FORGER, ApiCall, Behaviour, Route
from raftmon.adapters.etcd.model.membership import CORRUPT, GET, NOSPACE, Membership
from raftmon.adapters.etcd.model.operations import kind_of, range_of, to_text, walk
from raftmon.adapters.etcd.model.outcome import ExpectedError, Standing, allow
from raftmon.adapters.etcd.model.store import Store
from raftmon.adapters.etcd.semantics import TO_THE_END

DENIED = "permission denied"
NO_SPACE = "database space exceeded"
_ANY_ERROR = ""
_LEASES = ("LeaseGrant", "LeaseRevoke", "LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases")
_RECIPES = {
    "Lock": (READ, WRITE),
    "Unlock": (WRITE,),
    "Campaign": (READ, WRITE),
    "Proclaim": (READ, WRITE),
    "Resign": (READ, WRITE),
    "Leader": (READ,),
    "Observe": (READ,),
}
"""The requests of locks and elections, with the access that they need to their keys."""
_GUARDED_LATE = (*_LEASES, "Compact", "Alarm", "MemberList")
_CHECK_TOKEN = ("Put", "DeleteRange", "Txn", "Compact", "Alarm", "LeaseGrant", "LeaseRevoke")
"""Every release refuses these with an invalid token, so no known bug excuses one that is accepted."""
_GUARDED_BY_SOME = ("Status", "AuthStatus", "MoveLeader", "Downgrade")
"""Releases differ in the users that may send these."""
_UNGUARDED = "unguarded request"
_PERMITTED = "access permitted"


class _Need(NamedTuple):
    """An access to keys, and the symptom of a server that does not check it."""

    access: int
    key_range: Sequence[str]
    symptom: str = _PERMITTED


def list_cluster_refusals(call: ApiCall, membership: Membership) -> Iterator[ExpectedError]:
    """Yield the refusals that follow from the node's role and from the cluster's health."""
    route = call.route
    if call.node not in membership.voters:
        if call.method in ("Snapshot", "RangeStream"):
            yield allow("not supported for learner")
        elif call.method not in ("Status", "Range") or route is not Route.LOCAL:
            yield ExpectedError("not supported for learner", "learner serves")
    elif not membership.leader and call.behaviour is Behaviour.REQUIRES_LEADER:
        yield ExpectedError("no leader", "served without a leader")
    if not membership.leader and route is not Route.LOCAL and call.behaviour is not Behaviour.REQUIRES_LEADER:
        yield ExpectedError(_ANY_ERROR, "served without a leader")
    if call.method == "MemberAdd" and (missing := membership.count_missing_voters()):
        keeps_quorum = len(membership.voters) > missing + 1
        yield ExpectedError(
            "unhealthy cluster", "addition refused", Standing.WRONG if keeps_quorum else Standing.ALLOWED
        )

    if membership.has_alarm(NOSPACE):
        depths = [depth for part, depth in walk(call.request) if kind_of(part) == "put"]
        if depths or call.method in ("LeaseGrant", "Lock", "Campaign", "Proclaim"):
            yield ExpectedError(NO_SPACE, "nested put despite alarm" if min(depths, default=0) > 1 else "alarm ignored")
        elif call.method == "Txn":
            yield ExpectedError(NO_SPACE, "no space without a put", Standing.WRONG)
    uses_store = kind_of(call.request) or call.method in ("Compact", "LeaseGrant", "LeaseRevoke", *_RECIPES)
    if membership.has_alarm(CORRUPT) and uses_store:
        yield ExpectedError("corrupt cluster", "alarm ignored") if route is Route.LOG else allow("corrupt cluster")


def list_user_refusals(
    call: ApiCall, accounts: Accounts, store: Store, membership: Membership
) -> Iterator[ExpectedError]:
    """Yield the refusals that follow from the user's permissions."""
    if call.method == "Authenticate" and call.user == FORGER:
        yield ExpectedError("invalid auth token", "login with an invalid token refused", Standing.WRONG)
    if not accounts.is_enabled or call.method == "Authenticate":
        return
    if call.method == "MemberPromote" and call.node != membership.leader:
        yield ExpectedError("timed out", "promotion not forwarded", Standing.WRONG)
    for refusal in _list_denials(call, accounts, store):
        if call.user == FORGER and call.method in _CHECK_TOKEN:
            yield replace(refusal, symptom=_PERMITTED)
        elif membership.alarms and call.route is Route.LOG and refusal.symptom != _UNGUARDED:
            yield replace(refusal, symptom="permitted during an alarm", also=(refusal.symptom,))
        else:
            yield refusal


def _list_denials(call: ApiCall, accounts: Accounts, store: Store) -> Iterator[ExpectedError]:
    standing = Standing.ALLOWED if call.method in _GUARDED_BY_SOME else Standing.REQUIRED
    symptom = _UNGUARDED if call.method in _GUARDED_LATE else _PERMITTED
    needs = list(_list_needs(call, store))

    if call.user in (ANONYMOUS, FORGER):
        text = "user name is empty" if call.user == ANONYMOUS else "invalid auth token"
        yield from (allow(text), allow(DENIED))
        symptoms = [need.symptom for need in needs]
        if call.method != "Txn":
            symptoms.append(symptom)
        yield from (ExpectedError(text, each, standing) for each in dict.fromkeys(symptoms))
    elif ROOT not in accounts.users[call.user].roles:
        if call.method == "MemberList" or (call.method == "Alarm" and call.request.action == GET):
            yield allow(DENIED)
        elif _needs_root(call, accounts):
            yield ExpectedError(DENIED, symptom, standing)
        for need in needs:
            if not accounts.permits(call.user, need.access, need.key_range):
                yield ExpectedError(DENIED, need.symptom)


def _needs_root(call: ApiCall, accounts: Accounts) -> bool:
    if call.method == "UserGet":
        return bool(call.request.name != call.user)
    if call.method == "RoleGet":
        return call.request.role not in accounts.users[call.user].roles
    return not kind_of(call.request) and call.method not in ("Watch", *_LEASES, *_RECIPES)


def _list_needs(call: ApiCall, store: Store) -> Iterator[_Need]:
    request = call.request
    if kind_of(request):
        for part, depth in walk(request):
            is_nested = depth > (0 if kind_of(part) == "txn" else 1)
            for need in _list_operation_needs(part, store, is_in_transaction=depth > 0):
                yield need._replace(symptom="nested write permitted") if is_nested else need
    elif call.method == "Watch":
        watched = range_of(request.create_request)
        yield _Need(READ, watched, "endless watch permitted" if watched[1] == TO_THE_END else _PERMITTED)
    elif call.method in _RECIPES:
        named = getattr(request, "leader", request)
        key = to_text(getattr(named, "key", None) or named.name)
        yield from (_Need(access, [key, ""]) for access in _RECIPES[call.method])
    elif call.method == "LeaseRevoke":
        yield from _list_lease_needs(store, request.ID, WRITE, _PERMITTED)
    elif call.method == "LeaseKeepAlive":
        yield from _list_lease_needs(store, request.ID, WRITE, _UNGUARDED)
    elif call.method == "LeaseTimeToLive" and request.keys:
        yield from _list_lease_needs(store, request.ID, READ, "keys of a lease shown")
    elif call.method == "LeaseLeases":
        for lease in store.leases:
            yield from _list_lease_needs(store, lease, READ, _UNGUARDED)


def _list_operation_needs(request: Any, store: Store, *, is_in_transaction: bool) -> Iterator[_Need]:
    kind = kind_of(request)
    if kind == "txn":
        yield from (_Need(READ, range_of(comparison)) for comparison in request.compare)
        return
    yield _Need(READ if kind == "get" else WRITE, range_of(request))

    symptom = "option of a put permitted" if kind == "put" and is_in_transaction else _PERMITTED
    if kind != "get" and request.prev_kv:
        yield _Need(READ, range_of(request), symptom)
    if kind == "put":
        yield from _list_lease_needs(store, request.lease, WRITE, symptom)


def _list_lease_needs(store: Store, lease: int, access: int, symptom: str) -> Iterator[_Need]:
    return (_Need(access, [key, ""], symptom) for key in store.list_attached(lease))
