"""Tests of what operators do to members: they replace, stop and downgrade them, and recover from a lost quorum."""

from __future__ import annotations

import contextlib
import copy
import shutil
from functools import partial
from http import HTTPStatus

from raftmon.adapters.etcd.backups import MissingTool
from raftmon.adapters.etcd.model.call import Behaviour
from raftmon.adapters.etcd.scripts.administration import (
    ALL_KEYS,
    check_nodes,
    create_users,
    make_peer_url,
    set_authentication,
    start_member,
)
from raftmon.adapters.etcd.scripts.circumstances import await_exit, crash, cut_all_links, restart_with, stop_follower
from raftmon.adapters.etcd.scripts.connection import CallError
from raftmon.adapters.etcd.scripts.sender import Sender
from raftmon.adapters.etcd.scripts.session import PASSWORD, Session
from raftmon.adapters.etcd.scripts.watching import Watching
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.setup.util.waiting import attempt

_UNUSED_PORT = 1380  # etcd sorts the URLs of a member, so this one comes first


def replace_member(session: Session) -> str:
    """A member that has lost its data, or has been removed, ends by itself. Its host then joins as a new member."""
    cluster = session.cluster
    Sender(session, 0).stock()
    node = session.followers[0]
    session.await_connected()
    session.begin_event(f"{node} was removed")
    session.ask("MemberRemove", ID=session.model.membership.find_id(node))
    await_exit(session, node, "although it is not a member")
    cluster.start(node)
    await_exit(session, node, "although it is not a member")
    check_nodes(session)

    session.begin_event("it joined again")
    start_member(session, node, is_learner=False)
    check_nodes(session)

    emptied = next(other for other in session.followers if other != node)
    session.begin_event(f"{emptied} lost its data")
    cluster.kill(emptied)
    shutil.rmtree(cluster.inner.log_folder(emptied) / "member")
    cluster.inner.start_as(emptied, None, ["--initial-cluster-state=new"])
    await_exit(session, emptied, "although it has forgotten its votes and entries")
    session.model.membership.absent.add(emptied)
    session.ask("Put", node, key=b"r")
    check_nodes(session)
    return f"{node} left and joined again, and {emptied} refused to start without its data"


def change_members_without_one(session: Session) -> str:
    """While one of four members is down, another is replaced. The first returns to a leader that is new to it."""
    absent, replaced, *_ = session.followers
    spare = session.cluster.inner.topology.spares[0].name
    Sender(session, 0).stock()
    session.begin_event(f"{absent} was stopped")
    with stop_follower(session, absent):
        start_member(session, spare, is_learner=False)
        session.await_connected()
        session.ask("MemberRemove", ID=session.model.membership.find_id(replaced))
        await_exit(session, replaced, "although it is not a member")
        session.ask("MoveLeader", targetID=session.model.membership.find_id(spare))
        session.ask("Put", key=b"r")
        session.begin_event(f"{spare} replaced {replaced} and became the leader, and {absent} started")
    check_nodes(session)
    return f"{absent} caught up with the leader {spare}, which had joined in its absence"


def update_peer_urls(session: Session) -> str:
    """The members reach each other, and forward requests, although the first URL of each is dead."""
    sender = Sender(session, 0)
    sender.stock()
    for number, member in session.model.membership.members.items():
        session.ask(
            "MemberUpdate", ID=number, peerURLs=[make_peer_url(session, member.name, _UNUSED_PORT), *member.peer_urls]
        )
        session.ask("Put", member.name, key=b"r")
    session.begin_event("each member got a second URL and crashed")
    crash(session)
    for node in session.followers:
        session.ask("LeaseKeepAlive", node, ID=sender.lease)
        session.ask("LeaseTimeToLive", node, ID=sender.lease)
    check_nodes(session)
    return "each member has a dead URL beside its own"


def force_new_cluster(session: Session) -> str:
    """The last member forms a cluster of its own, with its data and none of the other members, and grows again."""
    cluster = session.cluster
    Sender(session, 0).stock()
    session.await_connected()
    learner = session.ask("MemberAdd", peerURLs=[make_peer_url(session, "n1", _UNUSED_PORT)], isLearner=True).member
    session.ask("Put", key=b"r")
    session.ask("MemberPromote", ID=learner.ID)
    survivor, lost = session.followers
    session.ask("Alarm")  # the survivor keeps only the entries whose commit it has stored
    session.ask("Alarm", survivor)
    session.close()
    cluster.kill(cluster.others(survivor))

    session.begin_event(f"{survivor} was started with --force-new-cluster")
    membership = session.model.membership
    membership.members = {number: member for number, member in membership.members.items() if member.name == survivor}
    restart_with(session, survivor, "--force-new-cluster")
    if learner.ID in [member.ID for member in session.probe("MemberList", survivor).members]:
        raise Anomaly("learner outlasts forced cluster", f"{survivor} still has the former cluster's learner")
    check_nodes(session)
    session.begin_event(f"it restarted, and {lost} joined it")
    restart_with(session, survivor)
    start_member(session, lost, is_learner=False)
    session.ask("Put", lost, key=b"r")
    check_nodes(session)
    return f"{survivor} kept its data, dropped 2 voters and a learner, and let {lost} join"


def restore_backup(session: Session) -> str:
    """All members start from a backup. They have its keys, history, leases and users, and nothing that came later."""
    cluster = session.cluster
    create_users(session)
    set_authentication(session, enabled=True)
    sender = Sender(session, 0)
    sender.stock()
    session.await_applied()
    backup = cluster.backup(session.followers[0])
    saved = copy.deepcopy(session.model)
    session.ask("LeaseRevoke", ID=sender.lease)
    session.ask("UserAdd", name="later", password=PASSWORD)
    lost_revision = session.ask("Put", key=b"r/later").header.revision

    session.begin_event("all members were restored from a backup")
    session.close()
    try:
        cluster.restore(backup)
    except MissingTool as error:  # a user's build may consist of the server alone
        not_applicable(str(error))
    session.begin(saved)
    check_nodes(session)
    for node in cluster.nodes:
        session.ask("Put", node, key=b"r")
    session.begin_event("they crashed")
    crash(session)
    check_nodes(session)
    set_authentication(session, enabled=False)
    return f"3 members went back from revision {lost_revision} to {saved.store.revision}, with leases and users"


def lose_leader(session: Session) -> str:
    """Without a leader, health checks fail and streams that require one end. Other watchers go on afterwards."""
    node = session.followers[0]
    pages = [page for page in ("/health", "/readyz", "/livez") if session.fetch(node, page)[0] != HTTPStatus.NOT_FOUND]
    patient = Watching(session)
    patient.watch(node, **ALL_KEYS)
    call = session.make_call("Watch", {"create_request": ALL_KEYS}, node, behaviour=Behaviour.REQUIRES_LEADER)
    with contextlib.closing(session.connect(node).open_stream(call, "")) as demanding:
        demanding.send(call.request)
        demanding.receive(session.timeout_s)
        session.begin_event("all links were cut")
        with cut_all_links(session):
            _, error = attempt(partial(demanding.receive, 3 * session.timeout_s), (), (CallError,))
            if "no leader" not in str(error):
                raise Anomaly("stream without a leader", f'{node} did not end {call} with "no leader": {error}')
            for page in pages:
                session.expect_page(node, page, is_healthy=page == "/livez")

    session.begin_event("healed")
    session.ask("Put", key=b"r")
    patient.conclude()
    for page in pages:
        session.expect_page(node, page, is_healthy=True)
    return f"a stream that requires a leader ended; checked {', '.join(pages)}"


def enable_downgrade(session: Session) -> str:
    """The members rewrite their data for the previous minor version, and back when the downgrade is cancelled."""
    if not hasattr(session.ask("Status"), "storageVersion"):
        not_applicable("etcd before 3.6 does not rewrite its data for a downgrade")
    current, previous = f"3.{session.model.minor}.0", f"3.{session.model.minor - 1}.0"

    def await_storage(version: str) -> None:
        def has_version() -> bool:
            return all(session.probe("Status", node).storageVersion == version for node in session.cluster.nodes)

        session.await_effect(has_version, f"the members' data did not get the version {version}")
        session.ask("Put", key=b"r")
        check_nodes(session)

    Sender(session, 0).stock()
    await_storage(current)
    session.begin_event("a downgrade was enabled")
    session.ask("Downgrade", session.followers[0], action="ENABLE", version=previous)
    await_storage(previous)
    session.begin_event("a follower crashed, and the downgrade was cancelled")
    crash(session, session.followers[0])
    session.ask("Downgrade", session.followers[0], action="CANCEL")
    await_storage(current)
    return f"the members' data went to {previous} and back"
