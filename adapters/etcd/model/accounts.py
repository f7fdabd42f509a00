"""The model of the users and the roles."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from raftmon.adapters.etcd.model.operations import range_of, to_bytes
from raftmon.adapters.etcd.model.outcome import Condition, Expected, Refused
from raftmon.adapters.etcd.semantics import TO_THE_END

ROOT = "root"
READ, WRITE, READWRITE = range(3)
_INVALID = "invalid auth management"
_AFTER_ALL_KEYS = "\u0100"

Permissions = Mapping[tuple[str, ...], int]
"""The type of each permission, by its first key and its end."""


class User(NamedTuple):
    """A user without a ``password`` can only log in with a certificate."""

    password: str | None
    roles: frozenset[str] = frozenset()


def _to_interval(key_range: Sequence[str]) -> tuple[str, str]:
    first, end = key_range
    return first, {"": f"{first}\0", TO_THE_END: _AFTER_ALL_KEYS}.get(end, end)


@dataclass
class Accounts:
    """Methods that take a request apply it and return the expected response, or raise Refused."""

    is_enabled: bool = False
    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, Permissions] = field(default_factory=dict)

    def permits(self, user: str, access: int, key_range: Sequence[str]) -> bool:
        """Whether the permissions of a user's roles together cover a range for READ or WRITE."""
        covered, end = _to_interval(key_range)
        granted = [
            _to_interval(keys)
            for role in self.users[user].roles
            for keys, kind in self.roles.get(role, {}).items()
            if kind in (access, READWRITE)
        ]
        for first, last in sorted(granted):
            if first <= covered < last:
                covered = last
                if covered >= end:
                    return True
        return False

    def _find_user(self, name: str) -> User:
        if name not in self.users:
            raise Refused("user name not found")
        return self.users[name]

    def _find_role(self, name: str) -> Permissions:
        if name not in self.roles:
            raise Refused("role name not found")
        return self.roles[name]

    def _protect_root(self, *names: str) -> None:
        if self.is_enabled and set(names) == {ROOT}:
            raise Refused(_INVALID)

    def enable(self, _request: Any) -> Expected:
        """AuthEnable needs the user root with the role root."""
        if ROOT not in self.users:
            raise Refused("root user does not exist")
        if ROOT not in self.users[ROOT].roles:
            raise Refused("root user does not have root role")
        self.is_enabled = True
        return {}

    def disable(self, _request: Any) -> Expected:
        """AuthDisable succeeds even if authentication is off."""
        self.is_enabled = False
        return {}

    def describe(self, _request: Any) -> Expected:
        """AuthStatus says whether authentication is on."""
        return {"enabled": self.is_enabled}

    def authenticate(self, request: Any) -> Expected:
        """Authenticate gives the same error for an unknown user and for a wrong password."""
        if not self.is_enabled:
            raise Refused("authentication is not enabled")
        if request.name not in self.users or self.users[request.name].password != request.password:
            raise Refused("authentication failed")
        return {"token": Condition("a token", bool)}

    def add_user(self, request: Any) -> Expected:
        """UserAdd creates a user without roles."""
        if not request.name:
            raise Refused("user name is empty")
        if request.name in self.users:
            raise Refused("user name already exists")
        self.users[request.name] = User(None if request.options.no_password else request.password)
        return {}

    def describe_user(self, request: Any) -> Expected:
        """UserGet lists a user's roles."""
        return {"roles": self._find_user(request.name).roles}

    def list_users(self, _request: Any) -> Expected:
        """UserList lists the users' names."""
        return {"users": set(self.users)}

    def delete_user(self, request: Any) -> Expected:
        """UserDelete spares root while authentication is on."""
        self._protect_root(request.name)
        self._find_user(request.name)
        del self.users[request.name]
        return {}

    def change_password(self, request: Any) -> Expected:
        """UserChangePassword has no effect on a user without a password."""
        user = self._find_user(request.name)
        if user.password is not None:
            self.users[request.name] = User(request.password, user.roles)
        return {}

    def grant_role(self, request: Any) -> Expected:
        """UserGrantRole accepts the role root even if it was never added."""
        user = self._find_user(request.user)
        if request.role != ROOT:
            self._find_role(request.role)
        self.users[request.user] = User(user.password, user.roles | {request.role})
        return {}

    def revoke_role(self, request: Any) -> Expected:
        """UserRevokeRole leaves root its role while authentication is on."""
        self._protect_root(request.name, request.role)
        user = self._find_user(request.name)
        if request.role not in user.roles:
            raise Refused("role is not granted")
        self.users[request.name] = User(user.password, user.roles - {request.role})
        return {}

    def add_role(self, request: Any) -> Expected:
        """RoleAdd creates a role without permissions."""
        if not request.name:
            raise Refused("role name is empty")
        if request.name in self.roles:
            raise Refused("role name already exists")
        self.roles[request.name] = {}
        return {}

    def describe_role(self, request: Any) -> Expected:
        """RoleGet lists a role's permissions in the order of their keys."""
        permissions = [
            {"key": to_bytes(first), "range_end": to_bytes(end), "permType": kind}
            for (first, end), kind in sorted(self._find_role(request.role).items())
        ]
        return {} if request.role == ROOT else {"perm": permissions}  # only some releases list what root may do

    def list_roles(self, _request: Any) -> Expected:
        """RoleList lists the roles' names."""
        return {"roles": set(self.roles)}

    def delete_role(self, request: Any) -> Expected:
        """RoleDelete also takes the role from its users."""
        self._protect_root(request.role)
        self._find_role(request.role)
        del self.roles[request.role]
        self.users = {name: User(user.password, user.roles - {request.role}) for name, user in self.users.items()}
        return {}

    def grant_permission(self, request: Any) -> Expected:
        """RoleGrantPermission replaces an earlier permission for the same range."""
        if not request.HasField("perm"):
            raise Refused("permission not given")
        first, end = _to_interval(range_of(request.perm))
        if not first or end <= first:
            raise Refused(_INVALID, "empty permission granted")
        self.roles[request.name] = {
            **self._find_role(request.name),
            tuple(range_of(request.perm)): request.perm.permType,
        }
        return {}

    def revoke_permission(self, request: Any) -> Expected:
        """RoleRevokePermission needs exactly the range that was granted."""
        permissions = dict(self._find_role(request.role))
        if permissions.pop(tuple(range_of(request)), None) is None:
            raise Refused("permission is not granted")
        self.roles[request.role] = permissions
        return {}
