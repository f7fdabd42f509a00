"""What root does around a test's requests: it creates users and members, checks every node, and cleans up."""

from __future__ import annotations

from raftmon.adapters.etcd.model.accounts import READ, READWRITE, ROOT, WRITE
from raftmon.adapters.etcd.scripts.session import PASSWORD, Session
from raftmon.adapters.etcd.scripts.watching import Watching
from raftmon.adapters.etcd.settings import PEER_PORT
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.setup.util.waiting import until

ALL_KEYS = {"key": b"\0", "range_end": b"\0"}
USERS = {"owner": READWRITE, "reader": READ, "writer": WRITE}
"""Each has a role of the same name, with this permission on ``TESTED_KEYS``."""
TESTED_KEYS = {"key": b"r", "range_end": b"s"}


def create_users(session: Session) -> None:
    """Create root and ``USERS``. Authentication must not be enabled before root has its role."""
    session.ask("AuthEnable")
    session.ask("UserAdd", name=ROOT, password=PASSWORD)
    session.ask("AuthEnable")
    session.ask("RoleAdd", name=ROOT)
    session.ask("UserGrantRole", user=ROOT, role=ROOT)
    for name, permission in USERS.items():
        session.ask("UserAdd", name=name, password=PASSWORD)
        session.ask("RoleAdd", name=name)
        session.ask("RoleGrantPermission", name=name, perm={**TESTED_KEYS, "permType": permission})
        session.ask("UserGrantRole", user=name, role=name)
    session.ask("Put", key=b"z", value=b"only for root")


def set_authentication(session: Session, *, enabled: bool) -> None:
    """Enable or disable authentication, unless it already is."""
    if session.model.accounts.is_enabled != enabled:
        session.ask("AuthEnable" if enabled else "AuthDisable")


def make_peer_url(session: Session, node: str, port: int = PEER_PORT) -> str:
    """Return a URL at which the members would reach a host."""
    return f"{session.adapter.tls.peer_scheme}://{session.cluster.inner.topology.host(node).presented}:{port}"


def start_member(session: Session, node: str, *, is_learner: bool) -> None:
    """Add a spare host to the members, and start it."""
    session.await_connected()
    number = session.require("MemberAdd", peerURLs=[make_peer_url(session, node)], isLearner=is_learner).member.ID
    session.await_applied()
    membership = session.model.membership
    session.cluster.inner.start_fresh(node, [*membership.nodes, *membership.absent, node])
    membership.members[number] = membership.members[number]._replace(name=node)
    session.recover()


def check_nodes(session: Session) -> None:
    """Compare all that each node has with the model: keys, history, leases, members, alarms, users and roles."""
    model = session.model
    for node in model.membership.nodes:
        session.ask("Range", node, serializable=True, **ALL_KEYS)
        session.ask("Status", node)

    streams = []
    for node in model.membership.voters:
        for revision in (model.store.compacted - 1, model.store.compacted):
            session.ask("Range", node, revision=revision, **ALL_KEYS)
        streams.append(Watching(session))
        streams[-1].watch(node, **ALL_KEYS, start_revision=max(model.store.compacted + 1, 1))
        for method in ("LeaseLeases", "MemberList", "Alarm"):
            session.ask(method, node)
    for lease in model.store.leases:
        session.ask("LeaseTimeToLive", ID=lease, keys=True)
    _check_accounts(session)
    for stream in streams:
        stream.conclude()
    _check_agreement(session, "HashKV", "hash")


def _check_accounts(session: Session) -> None:
    accounts = session.model.accounts
    for node in session.model.membership.voters if accounts.users else ():
        session.ask("UserList", node)
        session.ask("RoleList", node)
        for name in sorted(accounts.users.keys() - {ROOT, *USERS}):
            session.ask("UserGet", node, name=name)
        for name in sorted(accounts.roles.keys() - {ROOT, *USERS}):
            session.ask("RoleGet", node, role=name)
    if accounts.users and "AuthStatus" in session.methods:
        _check_agreement(session, "AuthStatus", "authRevision")


def _check_agreement(session: Session, method: str, field: str) -> None:
    """Require the same value from all voters. A hash may differ while a compaction goes on."""
    values: dict[str, int] = {}

    def agree() -> bool:
        values.update({node: getattr(session.ask(method, node), field) for node in session.model.membership.voters})
        return len(set(values.values())) == 1

    if not until(agree, session.timeout_s, 0.2):
        found = ", ".join(f"{node} has {value}" for node, value in values.items())
        raise Anomaly(f"{field} differs", f"the members differ in the {field} that {method} returns: {found}")


def clean_up(session: Session) -> None:
    """Remove what the tested requests have left, and compact. This uses the state that the nodes have rebuilt."""
    model = session.model
    for lease in model.store.leases:
        session.ask("LeaseRevoke", ID=lease)
    for node in model.membership.nodes:
        session.ask("Range", node, serializable=True, **ALL_KEYS)
    for name in sorted(model.accounts.users.keys() - {ROOT, *USERS}):
        session.ask("UserDelete", name=name)
    for name in sorted(model.accounts.roles.keys() - {ROOT, *USERS}):
        session.ask("RoleDelete", role=name)
    session.ask("DeleteRange", **TESTED_KEYS)
    session.ask("Put", key=b"z", value=b"only for root")
    session.ask("Compact", revision=session.model.store.revision)
