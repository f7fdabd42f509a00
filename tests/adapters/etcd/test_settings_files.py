"""The files of operators give the same settings however they are saved, or an error with the line."""

import subprocess
from pathlib import Path

import pytest

from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import code_of
from raftmon.setup.errors import InputError
from tests.command_line import command_line

FILES = Path(__file__).with_name("settings")
EXAMPLE = "../../../../examples/etcd/kubeadm.yaml"
TUNING = {
    "election-timeout": "2500",
    "heartbeat-interval": "250",
    "quota-backend-bytes": "8000000000",
    "pre-vote": "false",
    "backend-batch-interval": "50000000ns",
    "tls": "peers",
}
KUBEADM = {
    "client-cert-auth": "true",
    "peer-client-cert-auth": "true",
    "initial-corrupt-check": "true",
    "watch-progress-notify-interval": "5s",
    "listen-metrics-urls": "http://127.0.0.1:2381",
    "snapshot-count": "10000",
    "tls": "all",
}
EXPECTED = {"etcd.env": TUNING, "etcd.yaml": TUNING, "kubeadm-3.5.yaml": KUBEADM, EXAMPLE: KUBEADM}


@pytest.fixture
def read(tmp_path):
    def read_text(text, encoding="utf-8", **options):
        (tmp_path / "mine").write_bytes(text.encode(encoding))
        return system("etcd", {"config": tmp_path / "mine", **options}).server_settings

    return read_text


@pytest.mark.parametrize("name", EXPECTED)
def test_a_file_gives_its_tuning_however_it_is_saved(name, read):
    text = (FILES / name).read_text("utf-8")
    for encoding, line_end in (("utf-8", "\n"), ("utf-8-sig", " \t\n"), ("utf-16", "\r\n"), ("cp1252", "\r")):
        assert read(text.replace("\n", line_end), encoding).list_values() == EXPECTED[name]


@pytest.mark.parametrize(
    "text",
    [
        '{"max-wals": 7}',
        '[Service]\nType=notify\nEnvironment="ETCD_MAX_WALS=7" "GOGC=50"',
        "[Service]\nExecStart=/usr/bin/etcd \\\n  --name db1 \\\n  --max-wals 7",
        "kind: Pod\nspec: {containers: [{name: etcd, command: [sh, -c, exec etcd --max-wals=7]}]}",
        "kind: Service\n---\nkind: StatefulSet\nspec: {template: {spec: {containers: [{name: etcd-backup, args: [-v]},"
        "{name: etcd, env: [{name: N, value: '7'}], args: [--max-wals, $(N)]}]}}}",
    ],
)
def test_related_forms_are_read_too(text, read):
    assert read(text).list_values() == {"max-wals": "7"}


@pytest.mark.parametrize(
    "text",
    [
        'ETCD_NAME=a\nETCD_ROOT_PASSWORD="hidden\n',
        "ETCD_NAME=a\nhidden\n",
        "ETCD_NAME=a\nETCD_ELECTION_TIMEOUT=5s\n",
        "name: a\n\tmax-wals: 7\n",
        "name: a\ninitial-cluster-token: 'hidden\nmax-wals: 7\n",
        "name: a\nmax-wals: {{ wals }}\n",
        "name: a\n\0",
    ],
)
def test_a_mistake_is_reported_with_its_line_and_without_secrets(text, read):
    with pytest.raises(InputError, match="mine, line 2: ") as raised:
        read(text)
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize("text", ["", "# nothing\n", "PATH=/bin", "kind: Pod\nspec: {containers: [{name: web}]}"])
def test_a_file_without_settings_is_refused(text, read):
    with pytest.raises(InputError, match="has no settings of etcd"):
        read(text)


def test_a_run_records_the_settings_without_their_file_and_secrets():
    recorded = make_plan(RunConfig(options={"config": str(FILES / "etcd.env")})).config.options
    assert "hidden" not in str(recorded)
    assert "etcd.env" not in str(recorded)
    assert code_of(RunConfig(options=recorded)) == []
    assert system("etcd", recorded).server_settings.list_values() == TUNING


@pytest.mark.servers
def test_the_server_decides_which_names_and_values_exist(read):
    server = with_server("etcd", None, {})
    assert read("max-wals: 7\nmax-walls: 8", **server).describe().endswith("unknown to this release: max-walls")
    with pytest.raises(InputError, match='line 2: etcd says: invalid value "8GB"'):
        read("max-wals: 7\nquota-backend-bytes: 8GB", **server).describe()


@pytest.mark.servers
@pytest.mark.sandbox
def test_the_scripts_pass_with_the_settings_of_kubeadm_and_say_which_they_replace(tmp_path):
    selection = "hash-check or watch-progress or extreme-arguments or (leases and snapshot)"
    options = ["--attempts=6", "--jobs=2", f"--system-option=config={FILES / EXAMPLE}"]
    command = command_line("test", "all", "-k", selection, *options)
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "4 passed" in done.stdout
    assert done.stderr.count("set aside: ") == 1
    replaced = done.stdout.partition("your settings that tests replaced:")[2]
    assert "initial-corrupt-check in 1 of 2" in replaced
    assert "tls in 1 of 1" in replaced
    assert "requests: client-cert-auth in 1 of 1\n" in replaced
