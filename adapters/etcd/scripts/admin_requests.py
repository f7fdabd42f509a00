"""The groups of requests on users, roles, members and maintenance. The model knows which must be refused."""

from __future__ import annotations

from typing import Any

from raftmon.adapters.etcd.model.accounts import ROOT
from raftmon.adapters.etcd.model.membership import NOSPACE
from raftmon.adapters.etcd.scripts.administration import make_peer_url
from raftmon.adapters.etcd.scripts.sender import Sender
from raftmon.adapters.etcd.scripts.session import PASSWORD

_MISSING = "missing"
_MISSING_MEMBER = 1
_FIRST_PORT = 3000


def _try_keys(send: Sender, user: str, *ranges: tuple[str, str | bytes]) -> None:
    """Read and delete ranges as a user, whose permissions have just changed."""
    accounts = send.session.model.accounts
    if accounts.is_enabled and user in accounts.users:
        for first, end in ranges:
            send.send_as(user, "Range", key=first, range_end=end, limit=1)
            if end != b"\0":
                send.send_as(user, "DeleteRange", key=first, range_end=end)


def send_users(send: Sender) -> None:
    """Add, change and delete users. Each change must take effect at once."""
    name, passwordless = f"ann{send.number}", f"bob{send.number}"
    for added in (name, "", ROOT):
        send("UserAdd", name=added, password="first")
    send("UserAdd", name=passwordless, options={"no_password": True})
    for role in ("writer", "reader", _MISSING):
        send("UserGrantRole", user=name, role=role)
    send("UserGrantRole", user=_MISSING, role="reader")
    _try_keys(send, name, ("a", b""))
    for user, role in ((name, "writer"), (name, "owner"), (_MISSING, "owner")):
        send("UserRevokeRole", name=user, role=role)
    _try_keys(send, name, ("a", b""))

    for user in (name, passwordless, _MISSING):
        send("UserChangePassword", name=user, password="second")
        send("Authenticate", name=user, password="second")
    send("Authenticate", name=name, password="first")
    send("Authenticate", name=passwordless)
    for user in (name, "owner", _MISSING):
        send("UserGet", name=user)

    # A new user inherits nothing from a deleted one of the same name.
    for user in (name, passwordless, _MISSING):
        send("UserDelete", name=user)
    send("UserList")
    send("UserAdd", name=name, password="third")
    _try_keys(send, name, ("a", b""))


def send_roles(send: Sender) -> None:
    """Grant permissions that touch, overlap and replace each other, and revoke them."""
    name = f"cat{send.number}"
    for added in (name, "", "owner"):
        send("RoleAdd", name=added)
    send("UserAdd", name=name, password=PASSWORD)
    send("UserGrantRole", user=name, role=name)
    permissions: list[dict[str, Any]] = [
        {"key": "d", "range_end": "f", "permType": "READ"},
        {"key": "b", "range_end": "d", "permType": "READ"},
        {"key": "b", "range_end": "d", "permType": "READWRITE"},
        {"key": "c", "permType": "WRITE"},
        {"key": "g", "permType": "READWRITE"},
        {"key": "x", "range_end": b"\0", "permType": "READ"},
    ]
    for permission in permissions:
        send("RoleGrantPermission", name=name, perm=permission)
    send("RoleGrantPermission", name=_MISSING, perm=permissions[0])
    _try_keys(send, name, ("b", "f"), ("d", b""), ("a", "c"), ("e", "g\0"), ("g", "h"), ("g", b"\0"), ("y", b"\0"))

    for role, end in ((name, "c"), (name, "d"), (_MISSING, "d")):
        send("RoleRevokePermission", role=role, key="b", range_end=end)
    _try_keys(send, name, ("b", b""), ("c", b""))
    for role in (name, "owner", ROOT, _MISSING):
        send("RoleGet", role=role)

    # The users of a deleted role do not get a new one of the same name.
    for role in (name, _MISSING):
        send("RoleDelete", role=role)
    _try_keys(send, name, ("g", b""))
    send("RoleList")
    send("RoleAdd", name=name)
    send("RoleGrantPermission", name=name, perm=permissions[0])
    send("UserGet", name=name)


def send_switches(send: Sender) -> None:
    """Switch authentication on and off. While it is on, root must stay what it is."""
    send("AuthStatus")
    send("AuthEnable")
    if send.session.model.accounts.is_enabled:
        send("UserDelete", name=ROOT)
        send("UserRevokeRole", name=ROOT, role=ROOT)
        send("RoleDelete", role=ROOT)
    send("Put", key="a")
    send("AuthDisable")
    send("Authenticate", name=ROOT, password=PASSWORD)
    send("Put", key="a")
    send("AuthStatus")


def send_maintenance(send: Sender) -> None:
    """Hash, defragment, back up, and raise and disarm the alarms of two members."""
    for method in ("Status", "Hash", "HashKV", "Defragment"):
        send(method)
    send("Put", key="saved", value=b"directly before the backup")
    send("Snapshot")
    minor = send.session.model.minor
    for version in (f"3.{minor - 1}", f"3.{minor - 2}.0", "three"):
        send("Downgrade", action="VALIDATE", version=version)

    membership = send.session.model.membership
    alarm = next((kind for _member, kind in membership.alarms), NOSPACE)
    members = sorted(membership.members.keys() - {member for member, _kind in membership.alarms})[:2]
    for member in members:
        send("Alarm", action="ACTIVATE", memberID=member, alarm=alarm)
    for kind in ("NONE", "NOSPACE", "CORRUPT"):
        send("Alarm", action="GET", alarm=kind)
    for member in (_MISSING_MEMBER, *members):
        send("Alarm", action="DEACTIVATE", memberID=member, alarm=alarm)
        send("Put", key="a")


def send_members(send: Sender) -> None:
    """Add, update and remove a voter that never starts, and move the leadership."""
    session = send.session
    membership = session.model.membership
    follower = membership.find_id(session.followers[0])
    spare = session.cluster.inner.topology.spares[-1].name
    first_url, second_url = (make_peer_url(session, spare, _FIRST_PORT + 2 * send.number + n) for n in range(2))
    taken_urls = sorted(membership.members[follower].peer_urls)
    session.await_connected()

    send("MemberList")
    for urls in ([], ["no address"], taken_urls):
        send("MemberAdd", peerURLs=urls)
    send("MemberAdd", peerURLs=[first_url], isLearner=True)
    send("MemberAdd", peerURLs=[first_url])
    if membership.absent:  # which would leave no quorum
        send("MemberRemove", ID=follower)
    send("MemberUpdate", ID=follower, peerURLs=taken_urls)
    send("MemberPromote", ID=follower)

    for member in (*session.model.membership.members.keys() - membership.members.keys(), _MISSING_MEMBER):
        send("MemberUpdate", ID=member, peerURLs=taken_urls)
        send("MemberUpdate", ID=member, peerURLs=[second_url, first_url])
        send("MemberList", **{"linearizable": True} if "AuthStatus" in session.methods else {})  # both came with 3.5
        send("MemberRemove", ID=member)
    send("MemberPromote", ID=_MISSING_MEMBER)

    learners = [number for number, member in membership.members.items() if member.is_learner]
    for target in (_MISSING_MEMBER, *learners, membership.find_id(session.leader), follower):
        send("MoveLeader", targetID=target)
    send("Put", key="a")
