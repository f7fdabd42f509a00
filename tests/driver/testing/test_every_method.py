"""Every public method of the fixtures gets a role, an unknown name and a wrong type. The servers show the effect."""

from __future__ import annotations

import inspect
import socket
from collections.abc import Callable
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from raftmon import testing
from raftmon.adapters.capabilities import LocalRead
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.faults.membership import MemberChanges
from raftmon.rules import drop
from raftmon.setup.errors import InputError
from raftmon.testing import eventually, under_load

pytestmark = pytest.mark.cluster(shared=True, client_hosts=2, spares=1, log_level="info", judge=False)

FIXTURES = {
    "cluster": testing.TestCluster,
    "members": testing.TestMembers,
    "monitor": testing.TestMonitor,
    "clients": testing.TestClients,
    "history": testing.TestHistory,
    "load": testing.Load,
    "raft": testing.TestRaft,
}
WITHOUT_HOSTS = {
    "cluster": """acts answering check_holders close followers heal leader make_random receipt restore seed_choices
        wait_healthy find_leader find_busiest_group has_read_message logs_at query term""",
    "members": "roles",
    "monitor": """acts add_given begin close continue_reports flush give heal held keep_paused lift lose node notes
        pause release record_deliveries remove restore resume rules stats stop switch_set_up take_acts triggers
        variables watch windows""",
    "clients": "",
    "history": "operations assert_stores_equal assert_valid check incidents outages",
    "load": """await_compaction await_recovery check_progress close end_faults outlast_backoff overflow_window
        restore_rules wait""",
    "raft": """advance_term allow_all begin broken catch_up close heal_at_end kept list_unread_types need
        need_all_read need_asked new_key now release remove_rules require_awaited settle term_before until wait_held
        within prepare choose_group_of_keys describe_power_cuts""",
}
HOST_PARAMETERS = {"node", "nodes", "host", "hosts", "leader", "follower", "to", "among", "pin", "line", "rule"}


class Row(NamedTuple):
    """``call(fixtures, name)`` calls the method. ``check(fixtures, result)`` sees what it did for ``role``.

    The fixtures have the nodes ``leader``, ``follower`` and ``other`` of before the call. A method without a ``check``
    refuses the role.
    """

    call: Callable
    check: Callable | None = None
    role: str = "follower"


def entered(manager, look=lambda value: value):
    with manager as value:
        return look(value)


def await_serving(f, *silent):
    expected = [node for node in f.cluster.nodes if node not in silent]
    eventually(lambda: f.cluster.answering() == expected, f"that exactly {expected} serve")


def silences(*roles):
    """The nodes stop serving without a ``with``, and serve again after one."""

    def check(f, fault):
        await_serving(f, *(getattr(f, role) for role in roles))
        with fault:
            pass
        await_serving(f)

    return check


def is_client_of_follower(f, client):
    client.write("x", 1)
    with f.cluster.pause(f.follower), pytest.raises((testing.Definite, testing.Indefinite)):
        client.write("x", 2)


def undoes(fault, undo):
    def call(f, name):
        if name == "leader":
            getattr(f.cluster, fault)(name)
            await_serving(f, f.leader)  # another node leads by now
        getattr(f.cluster, undo)(name)

    return Row(call, lambda f, _: await_serving(f), "leader")


def has_restarted(f, _):
    assert {node for node, pid in f.pids.items() if f.cluster.inner.node_processes[node].pid != pid} == {f.follower}


def has_stopped_gracefully(f, fault):
    assert "received signal; shutting down" in f.cluster.log(f.follower)
    silences("follower")(f, fault)


def has_left_and_joins_as_learner(f, _):
    members = f.cluster.members
    assert f.follower not in members.roles()
    members.add(f.follower, learner=True)
    assert members.roles()[f.follower] == "learner"
    members.promote(f.follower)
    assert members.roles()[f.follower] == "voter"


def returns(expect):
    def check(f, result):
        assert expect(f, result), result

    return check


def passes_name_on(method):
    """A node with a role is a voter already, so the row of ``remove`` shows what these methods do to the servers."""

    def call(f, name):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(MemberChanges, method, lambda _self, node, *_, **__: setattr(f, "got", node))
            getattr(f.cluster.members, method)(name)

    return Row(call, returns(lambda f, _: f.got == f.follower))


def cuts_off_leader(add):
    def check(f, _):
        await_serving(f, f.leader)
        f.monitor.heal()

    return Row(lambda f, name: add(f, f"{name}<->* drop" if isinstance(name, str) else name), check, "leader")


def selects_messages(method, *arguments, check):
    def call(f, name):
        return getattr(f.raft, method)(f"{name}->* MsgHeartbeat" if isinstance(name, str) else name, *arguments)

    return Row(call, check, "leader")


def is_from_leader(f, message):
    assert message.source == f.leader


def withholds_heartbeats(f, name):
    eventually(lambda: f.monitor.stats()["rules"][name]["hits"], "a heartbeat")
    assert name in [row["name"] for rows in f.monitor.windows().values() for row in rows]
    f.raft.remove_rules()


def replay_heartbeat(f, to):
    return f.monitor.deliver(f.raft.expect(f"{f.leader}->{f.other} MsgHeartbeat").id, to)


ROWS = {
    "cluster.kill": Row(lambda f, name: f.cluster.kill(name), silences("leader"), "leader"),
    "cluster.stop": Row(lambda f, name: f.cluster.stop(name), has_stopped_gracefully),
    "cluster.pause": Row(lambda f, name: f.cluster.pause(name), silences("leader"), "leader"),
    "cluster.isolate": Row(lambda f, name: f.cluster.isolate(name), silences("follower")),
    "cluster.cut": Row(lambda f, name: f.cluster.cut(name, "followers"), silences("leader"), "leader"),
    "cluster.start": undoes("kill", "start"),
    "cluster.resume": undoes("pause", "resume"),
    "cluster.restart": Row(lambda f, name: f.cluster.restart(name), has_restarted),
    "cluster.fault": Row(
        lambda f, name: entered(
            f.cluster.fault(f"kill-{name}" if name != 7 else 7), lambda _: await_serving(f, f.leader)
        ),
        lambda f, _: await_serving(f),
        "leader",
    ),
    "cluster.move_leader": Row(
        lambda f, name: f.cluster.move_leader(name), returns(lambda f, node: node == f.follower == f.cluster.leader())
    ),
    "cluster.backup": Row(
        lambda f, name: f.cluster.backup(name), returns(lambda f, path: f'"{f.follower}"'.encode() in path.read_bytes())
    ),
    "cluster.client": Row(lambda f, name: f.cluster.client(name), is_client_of_follower),
    "cluster.connect": Row(lambda f, name: f.cluster.connect(name, 2), is_client_of_follower),
    "cluster.recorded": Row(lambda f, name: f.cluster.recorded(name, 2), is_client_of_follower),
    "cluster.others": Row(
        lambda f, name: f.cluster.others(name), returns(lambda f, nodes: nodes == [f.follower, f.other]), "leader"
    ),
    "cluster.messages": Row(
        lambda f, name: f.cluster.messages(f"{name}->* term = {f.cluster.term()}", kind="MsgApp"),
        returns(lambda f, sent: {(each.source, each.kind) for each in sent} == {(f.leader, "MsgApp")}),
        "leader",
    ),
    "cluster.log": Row(
        lambda f, name: f.cluster.log(name),
        returns(lambda f, log: f'"name":"{f.leader}"' in log and "became leader" in log and "--- start" not in log),
        "leader",
    ),
    "cluster.on": Row(
        lambda f, name: entered(f.cluster.on(name), lambda _: socket.gethostname()),
        returns(lambda f, host: host == f.follower),
    ),
    "cluster.spawn": Row(lambda f, name: f.cluster.spawn(name, "true")),
    "cluster.holder": Row(lambda f, name: f.cluster.holder(other_than=name)),
    "members.remove": Row(lambda f, name: f.cluster.members.remove(name), has_left_and_joins_as_learner),
    "members.add": passes_name_on("add"),
    "members.promote": passes_name_on("promote"),
    "members.names": Row(
        lambda f, name: f.cluster.members.names(name), returns(lambda f, names: sorted(names) == ["n1", "n2", "n3"])
    ),
    "monitor.kill": Row(lambda f, name: f.monitor.kill(name)),
    "monitor.start": Row(lambda f, name: f.monitor.start(name)),
    "monitor.add": cuts_off_leader(lambda f, rule: f.monitor.add(rule)),
    "monitor.add_all": cuts_off_leader(lambda f, rule: f.monitor.add_all([rule])),
    "monitor.set": cuts_off_leader(lambda f, rule: f.monitor.set([rule])),
    "monitor.when": cuts_off_leader(lambda f, rule: f.monitor.when("MsgHeartbeat", rule)),
    "monitor.rule": Row(
        lambda f, name: entered(f.monitor.rule(f"{name}<->* drop"), lambda _: await_serving(f, f.leader)),
        lambda f, _: await_serving(f),
        "leader",
    ),
}
"""These share a cluster."""


def served_by_follower(f, _):
    history = read_history(f.cluster.inner.folder.path)
    assert {operation.node for operation in history if operation.f != "read"} == {f.follower}


def has_read_through_follower(f, _):
    def list_readers():
        history = read_history(f.cluster.inner.folder.path)
        return {each.node for each in history if each.f == "read" and each.ok and each.key.startswith("once-")}

    assert eventually(list_readers, "a read of a unique write") == {f.follower}


WORKLOAD_ROWS = {
    "clients.working": Row(
        lambda f, name: entered(f.clients.working(pin=name, clients=2, rate=50, at_least=20)), served_by_follower
    ),
    "clients.work": Row(lambda f, name: f.clients.work(0.5, pin=name, clients=2, at_least=20), served_by_follower),
}
LOAD_ROWS = {
    "load.await_writes": Row(
        lambda f, name: f.load.await_writes(name, 2),
        returns(lambda f, _: len(f.load.writers.acknowledged_since(0, [f.follower])) >= 2),
    ),
    "load.await_service": Row(lambda f, name: f.load.await_service(name, 2), has_read_through_follower),
    "load.await_leader": Row(
        lambda f, name: f.load.await_leader(name), returns(lambda f, seen: seen.node == f.leader), "leader"
    ),
    "load.fault": Row(
        lambda f, name: entered(f.load.fault(f"pause-{name}"), lambda _: await_serving(f, f.leader)),
        lambda f, _: await_serving(f),
        "leader",
    ),
    "load.outlast": Row(
        lambda f, name: f.load.outlast(f"restart-{name}"), returns(lambda f, effect: effect.nodes != (f.leader,))
    ),
}


def has_written(f, key):
    assert f.cluster.client(f.other).read(key) == 1


def is_refused(f, names):
    assert [f.follower in rule["match"] for rule in f.monitor.rules() if rule["name"] in names] == [True]
    f.raft.remove_rules()


def await_term_of_winner(f, name):
    if name == "leader":
        f.raft.settle()
        f.cluster.move_leader(f.follower)
    f.raft.await_term(name, f.raft.term + 1)  # only the new leader has asked for votes in that term


def overtake_as_winner(f, name):
    """With pre-vote, only the winner of an election reaches a new term."""
    if name == "leader":
        await_term_of_winner(f, name)
    f.raft.overtake(name, f.other, terms=0)


def read_without_capability(f, name):
    """etcd has no LocalRead, so this one returns the node that it is asked for."""
    local = SimpleNamespace(read_local=lambda host, *_: host.name)
    with pytest.MonkeyPatch.context() as patch:
        real = f.cluster.inner.capability
        patch.setattr(f.cluster.inner, "capability", lambda kind: local if kind is LocalRead else real(kind))
        return f.raft.read_local(name, "raft")


RAFT_ROWS = {
    "raft.client": Row(lambda f, name: f.raft.client(name), returns(lambda f, client: client.node == f.follower)),
    "raft.write": Row(lambda f, name: f.raft.write(name, "raft"), has_written),
    "raft.read": Row(lambda f, name: f.raft.read(name, "raft"), returns(lambda _, value: value == 1)),
    "raft.read_local": Row(read_without_capability, returns(lambda f, node: node == f.follower)),
    "raft.has_applied": Row(lambda f, name: f.raft.has_applied(name, "raft"), returns(lambda _, has: has), "leader"),
    "raft.begin_write": Row(lambda f, name: f.raft.begin_write(name), returns(lambda _, write: write.succeeded(30))),
    "raft.propose": Row(
        lambda f, name: f.raft.propose(name), returns(lambda f, write: write.append.source == f.leader), "leader"
    ),
    "raft.follower_serves": Row(
        lambda f, name: f.raft.follower_serves(name, lambda client: client.read("raft")), returns(lambda _, ok: ok)
    ),
    "raft.need_connected": Row(lambda f, name: f.raft.need_connected(name, None), lambda *_: None),
    "raft.newest_term": Row(lambda f, name: f.raft.newest_term(name), returns(lambda f, term: term >= f.raft.term)),
    "raft.heartbeats": Row(
        lambda f, name: f.raft.heartbeats(name), returns(lambda f, condition: f.raft.expect(condition)), "leader"
    ),
    "raft.refuse_connections": Row(lambda f, name: f.raft.refuse_connections(name), is_refused),
    "raft.paused": Row(
        lambda f, name: entered(f.raft.paused(name), lambda _: await_serving(f, f.follower)),
        lambda f, _: await_serving(f),
    ),
    "raft.crash": Row(lambda f, name: f.raft.crash(name), has_restarted),
    "raft.wait_started": Row(lambda f, name: f.raft.wait_started(name), lambda f, _: await_serving(f)),
    "monitor.deliver": Row(replay_heartbeat, returns(lambda f, delivered: delivered["to"] == f.follower)),
    "raft.expect": selects_messages("expect", check=is_from_leader),
    "raft.sent": selects_messages("sent", check=lambda f, message: message is None or is_from_leader(f, message)),
    "raft.peek": selects_messages("peek", check=lambda f, found: [is_from_leader(f, one) for one in found]),
    "raft.messages": selects_messages("messages", check=lambda f, found: [is_from_leader(f, one) for one in found]),
    "raft.hold": selects_messages("hold", check=withholds_heartbeats),
    "raft.intercept": selects_messages("intercept", "drop", check=withholds_heartbeats),
    "raft.only": selects_messages("only", check=lambda f, _: await_serving(f, *f.cluster.nodes)),
    "raft.get_ahead": Row(lambda f, name: f.raft.get_ahead(name), lambda f, _: await_serving(f)),  # with pre-vote
    "raft.stand": Row(lambda f, name: f.raft.stand(name), returns(lambda f, asked: asked[0].source == f.follower)),
    "raft.elect": Row(lambda f, name: f.raft.elect(name), returns(lambda f, _: f.cluster.leader() == f.follower)),
    "raft.await_term": Row(await_term_of_winner, lambda *_: None, "leader"),
    "raft.overtake": Row(overtake_as_winner, lambda f, _: await_serving(f), "leader"),
    "raft.require_progress": Row(
        lambda f, name: f.raft.require_progress(name), returns(lambda f, _: f.follower not in f.cluster.inner.alive())
    ),
}


def list_methods():
    for fixture, kind in FIXTURES.items():
        for name, method in inspect.getmembers(kind, inspect.isfunction):
            if not name.startswith("_"):
                yield fixture, name, method


def test_every_public_method_has_a_row():
    rows = {*ROWS, *WORKLOAD_ROWS, *LOAD_ROWS, *RAFT_ROWS}
    rows |= {f"{fixture}.{name}" for fixture, names in WITHOUT_HOSTS.items() for name in names.split()}
    assert {f"{fixture}.{name}" for fixture, name, _ in list_methods()} == rows


def test_a_method_that_takes_a_host_is_not_listed_as_one_without():
    for fixture, name, method in list_methods():
        if name in WITHOUT_HOSTS[fixture].split():
            assert not HOST_PARAMETERS & inspect.signature(method).parameters.keys(), f"{fixture}.{name}"


def try_row(row, cluster, **fixtures):
    cluster.wait_healthy()
    f = SimpleNamespace(cluster=cluster, leader=cluster.leader(), **fixtures)
    f.follower, f.other = cluster.others(f.leader)
    f.pids = {node: cluster.inner.node_processes[node].pid for node in cluster.nodes}
    rules = cluster.inner.monitor.rules()

    for wrong in ("n9", 7, *([row.role] if row.check is None else [])):
        with pytest.raises(InputError) as error:
            row.call(f, wrong)
        assert wrong == 7 or wrong in str(error.value)
    assert cluster.inner.monitor.rules() == rules
    assert all(cluster.inner.node_processes[node].pid == pid for node, pid in f.pids.items())

    if row.check is not None:
        row.check(f, row.call(f, row.role))


@pytest.mark.parametrize("method", ROWS)
def test_a_method_resolves_a_role_and_refuses_other_names(method, cluster, monitor):
    try_row(ROWS[method], cluster, monitor=monitor)


def test_the_match_of_a_function_takes_a_role(cluster, monitor):
    def call(f, name):
        match = f"{name}<->*" if isinstance(name, str) else name
        with monitor.rule(lambda _view: drop(), match=match, on="packets"):
            await_serving(f, f.leader)

    try_row(Row(call, lambda f, _: await_serving(f), "leader"), cluster)


@pytest.mark.cluster(shared=False)
@pytest.mark.parametrize("method", WORKLOAD_ROWS)
def test_clients_are_pinned_by_role(method, cluster, clients):
    try_row(WORKLOAD_ROWS[method], cluster, clients=clients)


@pytest.mark.cluster(shared=False)
def test_the_methods_of_a_load(cluster, clients):
    with under_load(cluster, clients) as load:
        for row in LOAD_ROWS.values():
            try_row(row, cluster, load=load)


@pytest.mark.cluster(shared=False, attempts=3)
def test_the_methods_of_raft(cluster, monitor, raft):
    for method, row in RAFT_ROWS.items():
        print(method)
        raft.allow_all()
        try_row(row, cluster, monitor=monitor, raft=raft)
