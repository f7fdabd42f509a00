"""The files of operators give the same settings however they are saved, or an error with the line."""

import subprocess
from pathlib import Path

import pytest

from raftmon.adapters.etcd.flags import version_numbers
from raftmon.adapters.registry import system, with_server
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import code_of
from raftmon.setup.errors import InputError
from tests.support.command_line import command_line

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
POD = "kind: Pod\nspec: {containers: [{name: etcd, %s}]}"
CONFIG_MAP = "kind: ConfigMap\nmetadata: {name: tuning}\ndata: {%s}\n---\n"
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
    for encoding, line_end in (("utf-8", "\n"), ("utf-8-sig", " \t\n"), ("utf-8-sig", "\r\n"), ("utf-8", "\r")):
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
        '{\n\t"max-wals": 7.0\n}',
        "max-wals:\t7\t# a comment\n_note: x",
        "[Unit]\nDescription=Kim's etcd\n[Service]\nEnvironmentFile=-tuning\nEnvironment=ETCD_MAX_WALS=1",
        '[Service]\nExecStart=etcd $OPTS $NONE\nEnvironment="OPTS=--name a --max-wals=7" NONE=',
        "[Service]\nExecStart=docker run --rm --name etcd coreos/etcd:v3.5.1 etcd --data-dir /srv/etcd --max-wals 7",
        "[Service]\nExecStart=etcd\\\n--max-wals=7\\\n--name=a",
        "ETCD_MAX_\\\nWALS=7\nETCD_NAME=a",
        "Environment=NONE=\nExecStart=etcd --cors ${NONE} --max-wals=7 ${NONE}",
        'ETCD_OPTS="--name a\n--max-wals 7"',
        "ExecStart=etcd \\\n; a comment\n --max-wals 7",
        "Environment=ETCD_MAX_SNAPSHOTS=1\nEnvironment=\nEnvironment=ETCD_MAX_WALS=7",
        "ETCD_VERSION=v3.4.1\nETCD_MAX_WALS=7",
        CONFIG_MAP % "ETCD_MAX_WALS: '7'",
        CONFIG_MAP % "MAX_WALS: '7'" + POD % "envFrom: [{prefix: ETCD_, configMapRef: {name: tuning}}]",
        CONFIG_MAP % "n: '7'"
        + POD % "env: [{name: ETCD_MAX_WALS, valueFrom: {configMapKeyRef: {name: tuning, key: n}}}]",
        CONFIG_MAP % "etcd.yml: 'max-wals: 7'" + POD % "args: [--config-file=/etc/etcd.yml, --max-snapshots=1]",
        POD % "command: [sh, -ec, 'exec /bin/etcd --max-wals=7 2>&1 | tee log']",
        "services: {web: {command: -v}, db: {image: coreos/etcd, command: etcd --max-wals 7}}",
        "services: {etcd: {environment: [ETCD_MAX_WALS=7]}}",
        "services: {etcd: {env_file: tuning}}",
        "x-all: &all {environment: {ETCD_MAX_WALS: 7}}\nservices: {etcd1: {<<: *all}, etcd2: {<<: *all}}",
    ],
)
def test_related_forms_are_read_too(text, read, tmp_path):
    (tmp_path / "tuning").write_text("ETCD_MAX_WALS=7\n")
    assert read(text).list_values() == {"max-wals": "7"}


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("[Service]\nExecStart=k3s server --token hidden --etcd-arg max-wals=7", {"max-wals": "7"}),
        ("token: hidden\netcd-arg: [max-wals=7]", {"max-wals": "7"}),
        ("etcd-arg: --heartbeat-interval=250", {"heartbeat-interval": "250"}),
        ("cluster-init: true\ntoken: hidden", {}),
    ],
)
def test_k3s_has_its_own_timers(text, values, read):
    settings = read(text)
    assert settings.list_values() == {"heartbeat-interval": "500", "election-timeout": "5000", **values}
    assert "db/etcd/config" in settings.describe()
    assert "hidden" not in str(settings.record())


@pytest.mark.parametrize(
    "text",
    [
        "# /lib/systemd/system/etcd.service\n[Service]\nExecStart=etcd\n\n"
        "# /etc/systemd/system/etcd.service.d/override.conf\n[Service]\nEnvironment=ETCD_ELECTION_TIMEOUT=5000",
        "name: db\nservices: {etcd: {command: [--election-timeout=5000]}}\nnetworks: {default: {name: db_default}}",
        "ETCD_HEARTBEAT_INTERVAL=500\nETCD_ELECTION_TIMEOUT=5000",
    ],
)
def test_a_resolved_file_gets_no_warning(text, read):
    assert read(text).election_ms == 5000
    assert "warning" not in read(text).describe()


def test_the_output_of_systemctl_names_its_unit(read, tmp_path):
    (tmp_path / "etcd3").write_text("ETCD_ELECTION_TIMEOUT=5000")
    assert read("# /lib/systemd/system/etcd3.service\n[Service]\nEnvironmentFile=-%p").election_ms == 5000


def test_a_file_that_k3s_could_read_too_gets_a_warning(read):
    assert "k3s's timers" in read("data-dir: /srv").describe()
    assert "warning" not in read("data-dir: /srv\nname: a").describe()


def test_keys_that_differ_from_their_flags_are_used(read):
    settings = read("socket-options: {reuse-port: true}\nexperimental-snapshot-catch-up-entries: 77")
    assert settings.list_values() == {"socket-reuse-port": "true", "snapshot-catchup-entries": "77"}
    assert "not read" not in settings.describe()


@pytest.mark.parametrize(
    ("text", "unread"),
    [
        ("max-wals: 7\ntuning: {election-timeout: 5000}", "the section tuning"),
        ("max-wals: 7\nexperimental-snapshot-catchup-entries: 77", "etcd ignores this key"),
        ("ETCD_MAX_WALS=7\nETCD_ELECTION_TIMEOUT=${T:-5000}", "election"),
        ("ETCD_MAX_WALS=7\nOPTS=--election-timeout=5000", "the flags in OPTS"),
        ("ETCD_MAX_WALS=7\n. /etc/more", "line 2"),
        ("EnvironmentFile=missing\nExecStart=etcd --max-wals=7", "EnvironmentFile missing"),
        ("ETCD_MAX_WALS=7\nETCD_ELECTION_TIMEOUT", "line 2"),
        ("ETCD_MAX_WALS=7\nexport ETCD_LOG_LEVEL=info ETCD_ROOT_PASSWORD=hidden", "one variable per line"),
        ("ETCD_MAX_WALS=7\nETCD_NAME=a etcd -election-timeout 5000", "the flags in ETCD_NAME"),
        ("ETCD_MAX_WALS=7\nelection-timeout=5000", "election-timeout"),
        ("PassEnvironment=ETCD_ELECTION_TIMEOUT\nExecStart=etcd --max-wals=7", "PassEnvironment"),
        ("kind: Pod\nspec: {containers: [{args: [--max-wals=7]}], volumes: [{configMap: {name: x}}]}", "ConfigMap x"),
        ("ExecStart=etcd --max-wals=7 $MORE", "$MORE"),
        ("ExecStart=/opt/start.sh --max-wals=7", "start.sh"),
        (POD % "args: [--max-wals=7], envFrom: [{configMapRef: {name: tuning}}]", "envFrom tuning"),
        (POD % "args: [--max-wals=7], env: [{name: ETCD_ELECTION_TIMEOUT, valueFrom: {secretKeyRef: {}}}]", "election"),
        (POD % "command: [sh, -c, 'export ETCD_CORS=hidden; etcd --max-wals=7']", "script (it sets ETCD_CORS)"),
        (CONFIG_MAP % "start.sh: hidden" + POD % "args: [--max-wals=7]", "the ConfigMap tuning"),
        ("services: {etcd: {command: --max-wals=7, extends: base}}", "extends"),
        ("name: db\nservices: {etcd: {command: --max-wals=7}}", "docker compose config"),
        ("[Service]\nExecStart=etcd --max-wals=7", "systemctl cat"),
        ("ETCD_MAX_WALS=7", "may set the timers"),
    ],
)
def test_what_is_not_read_is_named_also_in_a_replay(text, unread, read):
    first = read(text)
    for settings in (first, system("etcd", first.record()).server_settings):
        said = " ".join(settings.describe().split())
        assert settings.list_values() == {"max-wals": "7"}
        assert "heartbeat 100 ms (default), election timeout 1000 ms (default)" in said
        assert unread.lower() in said.partition("warning, not read:")[2].lower()
        assert "hidden" not in said


@pytest.mark.parametrize(
    ("text", "words"),
    [
        pytest.param(f"A={'x' * 1000}\nB={'$A' * 1000}\nETCD_CORS={'$B' * 1000}", "line 3: .* 4 MiB", id="variables"),
        pytest.param(f"a: &a {'x' * 20_000}\ncors: [{'*a,' * 300}]", "4 MiB", id="aliases"),
        pytest.param("a: &a {<<: *a}", "nests too deeply", id="a cycle"),
        pytest.param(f"A={'x' * 1000}\nETCD_CORS={'$A' * 140}", "line 2: .* 64 KiB", id="a long value"),
        pytest.param('cors: "a\\0"', "line 1: .* NUL", id="NUL"),
        pytest.param("cluster: {etcd: {extraArgs: {max-wals: 7}}}", "not read .the section cluster", id="no form"),
    ],
)
def test_what_cannot_be_used_is_refused_with_its_cause(text, words, read):
    with pytest.raises(InputError, match=words):
        read(text)


@pytest.mark.servers
def test_another_release_and_renamed_flags_are_named(read):
    server = with_server("etcd", None, {})
    release = ".".join(map(str, version_numbers(server["server"])))
    said = read(POD % "image: 'k8s/etcd:3.6.4-0', args: [--corrupt-check-time=1m]", **server).describe()
    said = " ".join(said.split())
    assert f"in effect: etcd {release}, heartbeat" in said
    assert "renamed for this release: corrupt-check-time to experimental-corrupt-check-time" in said
    assert "the file names etcd 3.6.4" in said

    same = read(POD % f"image: 'etcd:v{release}', args: [--experimental-corrupt-check-time=1m]", **server)
    assert "release" not in same.describe()


@pytest.mark.parametrize(
    "text",
    [
        'ETCD_NAME=a\nETCD_ROOT_PASSWORD="hidden\n',
        "ETCD_NAME=a\nhidden\n",
        "ETCD_NAME=a\nETCD_ELECTION_TIMEOUT=5s\n",
        "name: a\n\tmax-wals: 7\n",
        "name: a\ninitial-cluster-token: 'hidden\nmax-wals: 7\n",
        "name: a\nmax-wals: {{ wals }}\n",
        "name: a\n\x01",
        "name: a\ninitial-cluster-token: *hidden\n",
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


def test_the_version_of_a_file_is_not_a_flag(read):
    with pytest.raises(InputError, match=r"has no settings of etcd.*the section cluster"):
        read("version: v1alpha1\ncluster:\n  etcd:\n    extraArgs:\n      election-timeout: '3000'\n")


def test_a_run_records_the_settings_without_their_file_and_secrets():
    recorded = make_plan(RunConfig(options={"config": str(FILES / "etcd.env")})).config.options
    assert "hidden" not in str(recorded)
    assert "etcd.env" not in str(recorded)
    assert code_of(RunConfig(options=recorded)) == []
    assert system("etcd", recorded).server_settings.list_values() == TUNING


@pytest.mark.servers
def test_the_server_decides_which_names_and_values_exist(read):
    server = with_server("etcd", None, {})
    said = read("max-wals: 7\nmax-walls: 8", **server).describe()
    assert "unknown to this release: max-walls\n  warning, default timers: " in said
    assert "warning" not in read("max-wals: 7", **server).describe()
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
