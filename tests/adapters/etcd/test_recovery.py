"""What operators rehearse: a restore, a forced new cluster, and a full quota."""

import os
import shutil
import subprocess

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError
from raftmon.testing import eventually
from tests.support.command_line import command_line, raftmon

pytestmark = pytest.mark.filterwarnings("ignore:the (restore undid|forced node|alarm NOSPACE)")


def test_a_restore_undoes_later_writes_and_terms_without_a_false_verdict(cluster):
    cluster.recorded("leader").write("k0", "saved")
    backup = cluster.backup()
    cluster.move_leader("follower")
    cluster.recorded("leader").write("k0", "later")
    cluster.kill("n2", "n3")

    cluster.restore(backup)

    assert [cluster.recorded(node).read("k0") for node in cluster.nodes] == ["saved"] * 3


@pytest.mark.cluster(nodes=1)
@pytest.mark.parametrize(("name", "key"), [("register", "k0"), ("watch", "kept"), ("kubernetes", "/registry/pods/a/b")])
def test_the_keys_of_a_backup_disturb_no_workload(cluster, clients, history, name, key):
    for written in (key, "mine"):
        cluster.client("n1").write(written, "saved")
    cluster.restore(cluster.backup())

    clients.work(0.2, name, rate=50, at_least=30)

    assert not [result.sentence for result in history.check(name) if result.valid.value == "invalid"]
    assert cluster.client("n1").read(key) != "saved"
    assert cluster.client("n1").read("mine") == "saved"


@pytest.mark.cluster(nodes=1, user="root:secret", server_flags="--bcrypt-cost=4")
def test_a_restore_takes_flags_and_a_workload_ends_only_the_leases_of_the_backup(cluster, clients):
    cluster.inner.adapter.enable_authentication(cluster.inner.topology.nodes[0], 30.0)
    saved = cluster.client("n1").grant(600).lease
    backup = cluster.backup()
    for flags, reason in (("--wal-dir=elsewhere", "leave it out"), ("--bump", "unknown flag: --bump")):
        with pytest.raises(InputError, match=reason):
            cluster.restore(backup, flags=flags)

    cluster.restore(backup, flags="--bump-revision 1000 --mark-compacted")

    client = cluster.client("n1")
    own = client.grant(600).lease
    assert client.revision >= 1000
    assert client.time_to_live(saved) > 0
    clients.work(0.1, rate=50, at_least=5)
    assert client.time_to_live(saved) < 0 < client.time_to_live(own)


@pytest.mark.cluster(nodes=1)
def test_a_damaged_backup_is_refused_and_the_data_stay(cluster):
    cluster.client("n1").write("key", "saved")
    backup = cluster.backup()
    content = backup.read_bytes()
    for damaged, reason in ((content[:-100], "cut off"), (content.replace(b"saved", b"SAVED"), "checksum is wrong")):
        backup.write_bytes(damaged)
        with pytest.raises(InputError, match=reason):
            cluster.restore(backup)

    cluster.start("n1")
    cluster.wait_healthy()
    assert cluster.client("n1").read("key") == "saved"


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_run_starts_from_a_copy_of_what_etcdctl_has_saved(tmp_path):
    def run(*options):
        command = command_line("run", "--nodes=1", "--fault=none", *options)
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    backup = tmp_path / "mine.db"
    etcdctl = "etcdctl --dial-timeout=30s --command-timeout=30s --endpoints=$RAFTMON_ENDPOINTS"
    run(f"--client=sh -c '{etcdctl} put k0 mine && {etcdctl} snapshot save {backup}'")
    content = backup.read_bytes()

    done = run("--duration=1", "--rate=20", "--system-option=backup=mine.db")

    assert done.returncode == 0, done.stdout + done.stderr
    assert "deleted 1 key" in done.stderr
    assert backup.read_bytes() == content


def test_another_file_is_refused_before_anything_starts():
    with pytest.raises(InputError, match="is not a backup of etcd"):
        make_plan(RunConfig(options={"backup": __file__}))


def test_a_pipe_is_refused_without_waiting_for_its_writer(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(InputError, match="not a regular file"):
        make_plan(RunConfig(options={"backup": str(tmp_path / "pipe")}))


def test_a_survivor_is_forced_into_a_new_cluster_only_once(cluster):
    for key in ("key", "commits the first"):
        cluster.client("n1").write(key, "saved")
    cluster.kill("all")

    cluster.start("n1", flags="--force-new-cluster")
    eventually(lambda: cluster.inner.serves("n1", 2), "n1 serving alone")
    cluster.members.add("n2")
    eventually(lambda: cluster.inner.serves("n2", 2), "n2 serving")
    assert cluster.client("n2").read("key") == "saved"

    cluster.restart("n1")
    eventually(lambda: cluster.inner.serves("n1", 2), "n1 serving again")
    assert sorted(cluster.members.names(but="n2")) == ["n1", "n2"]


@pytest.mark.cluster(nodes=1, server_flags="--quota-backend-bytes=200000")
def test_a_test_may_end_with_a_full_quota(cluster):
    adapter, node = cluster.inner.adapter, cluster.inner.topology.nodes[0]
    assert adapter.list_alarms(node, 10) == []
    with pytest.raises((Definite, Indefinite), match="space exceeded"):
        cluster.client("n1").write("large", "x" * 300_000)
    assert adapter.list_alarms(node, 10) == ["NOSPACE"]


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.skipif(bool(shutil.which("etcdutl") or shutil.which("etcdctl")), reason="etcd's tools are on PATH")
def test_the_restore_of_a_build_without_tools_is_not_applicable(tmp_path):
    server = shutil.copy(resolve("etcd").path, tmp_path)
    done = raftmon("test", "operations", "-k", "restored-backup or lock-queue", "--server", server, cwd=tmp_path)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "1 passed, 1 not applicable" in done.stdout
    assert "needs etcdutl" in done.stdout
