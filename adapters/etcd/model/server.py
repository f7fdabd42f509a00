"""The model of a whole cluster, which predicts the outcome of any request."""

from __future__ import annotations

import copy
import hashlib
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from raftmon.adapters.etcd.model.accounts import Accounts
from raftmon.adapters.etcd.model.call import ApiCall
from raftmon.adapters.etcd.model.guards import list_cluster_refusals, list_user_refusals
from raftmon.adapters.etcd.model.membership import Membership
from raftmon.adapters.etcd.model.operations import to_bytes
from raftmon.adapters.etcd.model.outcome import POSITIVE, Condition, Expected, ExpectedError, Refused, Standing, allow
from raftmon.adapters.etcd.model.store import Store

Part = TypeVar("Part", Store, Accounts, Membership)

_OF_STORE: Mapping[str, Callable[[Store, Any], Expected]] = {
    "Range": Store.operate,
    "RangeStream": Store.operate,
    "Put": Store.operate,
    "DeleteRange": Store.operate,
    "Txn": Store.operate,
    "Compact": Store.compact,
    "LeaseRevoke": Store.revoke,
    "LeaseKeepAlive": Store.renew,
    "LeaseTimeToLive": Store.describe_lease,
    "LeaseLeases": Store.list_leases,
    "Lock": Store.campaign,
    "Unlock": Store.unlock,
    "Campaign": Store.campaign,
    "Proclaim": Store.proclaim,
    "Resign": Store.resign,
    "Leader": Store.find_elected,
    "Observe": Store.find_elected,
}
_OF_ACCOUNTS: Mapping[str, Callable[[Accounts, Any], Expected]] = {
    "AuthEnable": Accounts.enable,
    "AuthDisable": Accounts.disable,
    "AuthStatus": Accounts.describe,
    "Authenticate": Accounts.authenticate,
    "UserAdd": Accounts.add_user,
    "UserGet": Accounts.describe_user,
    "UserList": Accounts.list_users,
    "UserDelete": Accounts.delete_user,
    "UserChangePassword": Accounts.change_password,
    "UserGrantRole": Accounts.grant_role,
    "UserRevokeRole": Accounts.revoke_role,
    "RoleAdd": Accounts.add_role,
    "RoleGet": Accounts.describe_role,
    "RoleList": Accounts.list_roles,
    "RoleDelete": Accounts.delete_role,
    "RoleGrantPermission": Accounts.grant_permission,
    "RoleRevokePermission": Accounts.revoke_permission,
}
_OF_MEMBERSHIP: Mapping[str, Callable[[Membership, Any], Expected]] = {
    "MemberRemove": Membership.remove,
    "MemberUpdate": Membership.update,
    "MemberList": Membership.list_members,
    "MemberPromote": Membership.promote,
    "Alarm": Membership.change_alarms,
}
_WITH_REVISION = (*_OF_STORE, "LeaseGrant", "Watch", "Status", "Hash", "HashKV", "Alarm")
_WITHOUT_HEADER = ("Defragment", "Snapshot", "MoveLeader")
_CHECKSUM_BYTES = 32
_VALIDATE, _ENABLE, _CANCEL = range(3)


class Prediction(NamedTuple):
    """The ``refusals`` that apply to a request. If it is executed, it has this ``response``, and leads to ``after``.

    ``response`` is None if the request is invalid.
    """

    refusals: list[ExpectedError]
    response: Expected | None
    after: ServerModel

    @property
    def required_refusals(self) -> list[ExpectedError]:
        """The reasons for which a correct server must not execute the request."""
        return [refusal for refusal in dict.fromkeys(self.refusals) if refusal.standing is Standing.REQUIRED]


def _copy_part(part: Part) -> Part:
    """Copy a part and its containers. Their elements are never changed."""
    return type(part)(**{name: copy.copy(value) for name, value in vars(part).items()})


@dataclass
class ServerModel:
    """The state that all members have once they have applied the log. ``version`` is that of their binary."""

    version: str
    cluster_id: int = 0
    store: Store = field(default_factory=Store)
    accounts: Accounts = field(default_factory=Accounts)
    membership: Membership = field(default_factory=Membership)

    @property
    def minor(self) -> int:
        """The 6 of 3.6.18."""
        return int(self.version.split(".")[1])

    def predict(self, call: ApiCall, response: Any) -> Prediction:
        """Predict the outcome of a call, and change nothing. ``response`` only supplies what the server may choose."""
        refusals = [
            *list_cluster_refusals(call, self.membership),
            *list_user_refusals(call, self.accounts, self.store, self.membership),
        ]
        if call.method == "Observe" and refusals:  # it does not pass on the error of its own read
            refusals.append(allow("ended the stream"))
        after = ServerModel(
            self.version,
            self.cluster_id,
            _copy_part(self.store),
            _copy_part(self.accounts),
            _copy_part(self.membership),
        )
        try:
            expected = after._execute(call, response)
        except Refused as refused:
            return Prediction([*refusals, refused.refusal], None, self)

        is_old_alarm = call.method == "Alarm" and self.minor < 5  # https://github.com/etcd-io/etcd/pull/11600
        if call.method not in _WITHOUT_HEADER and not is_old_alarm:
            expected["header"] = {"cluster_id": self.cluster_id, "member_id": self.membership.find_id(call.node)}
            if call.method in _WITH_REVISION:
                expected["header"] |= {"revision": after.store.revision, "raft_term": POSITIVE}
        return Prediction(refusals, expected, after)

    def _execute(self, call: ApiCall, response: Any) -> Expected:
        request = call.request
        if call.method in _OF_STORE:
            return _OF_STORE[call.method](self.store, request)
        if call.method in _OF_ACCOUNTS:
            return _OF_ACCOUNTS[call.method](self.accounts, request)
        if call.method in _OF_MEMBERSHIP:
            return _OF_MEMBERSHIP[call.method](self.membership, request)

        others: Mapping[str, Callable[[], Expected]] = {
            "LeaseGrant": lambda: self.store.grant(request, response),
            "MemberAdd": lambda: self.membership.add(request, response),
            "MoveLeader": lambda: self.membership.move_leader(request, call.node),
            "Watch": lambda: {"created": True, "events": []},
            "Status": lambda: self._expect_status(call.node),
            "Defragment": dict,
            "Hash": lambda: {"hash": POSITIVE},
            "HashKV": lambda: self.store.hash_history(request, response),
            "Snapshot": lambda: {"blob": Condition("a database with all keys and a checksum", self._is_backup)},
            "Downgrade": lambda: self._expect_downgrade(request),
        }
        return others[call.method]()

    def _expect_status(self, node: str) -> Expected:
        membership = self.membership
        if not membership.leader and node not in membership.voters:  # it has no election timer, so it keeps its leader
            return {"isLearner": True}
        problem_count = len(membership.alarms) + (not membership.leader)
        return {
            "version": self.version,
            "leader": membership.find_id(membership.leader),
            "isLearner": node not in membership.voters,
            "errors": Condition(f"{problem_count} errors", lambda errors: len(errors) == problem_count),
            **dict.fromkeys(("dbSize", "dbSizeInUse", "raftIndex", "raftTerm", "raftAppliedIndex"), POSITIVE),
        }

    def _is_backup(self, blob: bytes) -> bool:
        database, checksum = blob[:-_CHECKSUM_BYTES], blob[-_CHECKSUM_BYTES:]
        return hashlib.sha256(database).digest() == checksum and all(
            to_bytes(key) in database for key in self.store.keys
        )

    def _expect_downgrade(self, request: Any) -> Expected:
        if request.action == _CANCEL:
            return {}
        if (target := re.fullmatch(r"3\.(\d+)(\.\d+)?", request.version)) is None:
            raise Refused("wrong downgrade target version format")
        if int(target[1]) != self.minor - 1:
            raise Refused("invalid downgrade target version")
        if request.action == _ENABLE:  # the cluster's version may already have changed
            return {}
        return {"version": Condition(f"3.{self.minor}", lambda version: version.startswith(f"3.{self.minor}"))}
