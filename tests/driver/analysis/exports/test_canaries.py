"""A different canary is planted in each private place of a run, and every shared output is searched for all of them.

No canary looks like a secret, and raftmon is never told that it is one. Each test also finds its canaries with
``--private-data`` or in the run's folder, so that a canary which was never planted fails the test.
"""

import base64
import contextlib
import io
import json
import re
import shutil
import sqlite3
import subprocess
import sys
import zipfile
import zlib
from pathlib import Path

import msgspec
import pytest

from raftmon.driver.analysis.exports.archive import unpack
from raftmon.driver.analysis.verdict.judge import judge
from raftmon.driver.cli import main
from raftmon.driver.storage import shared_copy
from raftmon.driver.storage.private_data import is_private
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import ExitKind, ExitRow
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, find_run
from raftmon.driver.storage.valid import Valid
from raftmon.driver.tools.serve.two_runs import render_two_runs
from raftmon.examples import recording
from tests.support.command_line import raftmon

CANARY = re.compile(rb"(?<=CANARY)[a-z]+|48291377")
FORMATS = ("zip", "pcapng", "csv", "perfetto", "otlp", "jaeger")
MY_RAFT = Path(__file__).parents[4] / "examples" / "my-raft"

PROGRAM = """
ctl() { etcdctl --endpoints=$RAFTMON_ENDPOINTS --dial-timeout=30s --command-timeout=30s "$@"; }
ctl user add ann:CANARYlogin
ETCDCTL_USER=$SHELL_LOGIN ctl put public-key public-value
echo "CANARYprefix raftmon: holder ledger token=1"
echo "CANARYprefix raftmon: holder"
echo "refused $1 $OWN CANARYoutput" >&2
exit 3
"""
RULES = """
def configure(context):
    global hook, note
    hook, note = context.options["hook"], context.note
    open("token.txt", "w").write(context.options["api_token"])

def packet(view):
    print("posting to", hook)
    note(f"posting to {hook}")
    raise ValueError(f"cannot post to {hook[::-1]} or {hook}")
"""
COMMENTING_RULES = """
from raftmon.rules import Copy, Verdict

def configure(context):
    global hook, failures
    hook, failures = context.options["hook"], [ValueError(context.options["hook"])]

def packet(view):
    if failures:
        raise failures.pop()
    return Verdict((Copy(),), comment=f"posted, to {hook}")
"""
CRASHING_SERVER = """
import os, sys
import server

def execute(self, command, execute=server.Raft.execute):
    history = sys.path[0] + "/store/latest/history.jsonl"
    if os.path.exists(history) and os.path.getsize(history) > 500:
        print("applied /db = CANARY" + "log\\npanic: bad value CANARY" + "last", flush=True)
        os._exit(2)
    return execute(self, command)

open(sys.path[0] + "/arguments.txt", "w").write(" ".join(sys.argv))
server.Raft.execute = execute
server.main(sys.argv[1], "")
"""
SPAWNING_TEST = """
def test_it(cluster):
    cluster.inner.log.info("my own event", text="CANARYevent")
    (cluster.inner.folder.path / "notes.txt").write_text("CANARYfile")
    put = "etcdctl --endpoints=$RAFTMON_ENDPOINTS --command-timeout=30s put CANARYkey CANARYvalue"
    app = cluster.spawn("c1", ["sh", "-c", f"{put}; echo $OWN", "CANARYargument"], env={"OWN": "CANARYvariable"})
    app.wait()
    assert "done" in app.output().splitlines()[-1]
"""


def find_canaries(data):
    """Search bytes, and all that they hold as zip, zlib, gzip, hexadecimal digits or Base64."""
    if data.startswith(b"PK\3\4"):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            return set().union(*(find_canaries(archive.read(name)) for name in archive.namelist()))
    found = {name.decode() for name in CANARY.findall(data)}
    for window in (zlib.MAX_WBITS | 32, -zlib.MAX_WBITS):
        with contextlib.suppress(zlib.error):
            found |= find_canaries(zlib.decompress(data, window))
    for digits in set(re.findall(rb"(?:[0-9a-f]{2}){10,}", data)):
        found |= find_canaries(bytes.fromhex(digits.decode()))
    for text in set(re.findall(rb"[A-Za-z0-9+/]{12,}", data)):
        with contextlib.suppress(ValueError):
            found |= find_canaries(base64.b64decode(text + b"=="))
    return found


def search(*paths):
    """Return the canaries by the name of each file that has any."""
    files = [file for path in paths for file in (path, *path.rglob("*")) if file.is_file()]
    found = {str(file): find_canaries(file.read_bytes()) for file in files if "member" not in file.parts}
    return {name: canaries for name, canaries in found.items() if canaries}


def list_canaries(*paths):
    return set().union(*search(*paths).values())


def share(run, folder):
    """Write every shared output of a run into a folder, and return that."""
    folder.mkdir()
    assert main(["export", str(run), *(f"--{form}={folder / form}" for form in FORMATS)]) == 0
    main(["explain", str(run), f"--html={folder / 'report.html'}"])
    main(["check", str(run), f"--html={folder / 'history.html'}"])
    assert (folder / "report.html").exists()
    return folder


def say(capsys, *command):
    """Return the exit status and the output of a command, in one line."""
    capsys.readouterr()
    status = main(list(map(str, command)))
    return status, " ".join(capsys.readouterr().out.split())


def test_the_search_finds_a_canary_in_every_encoding():
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("page", b'"' + base64.b64encode(zlib.compress(b"CANARYdeep")) + b'"')
        archive.writestr("table", b"CANARYhex.".hex())
    assert find_canaries(packed.getvalue()) == {"deep", "hex"}


@pytest.mark.servers
@pytest.mark.sandbox
def test_nothing_of_a_program_is_shared_but_its_name_its_history_and_its_reports(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("SHELL_LOGIN", "root:CANARYshell")
    (tmp_path / "app.sh").write_text(PROGRAM)
    program = "env OWN=CANARYvariable sh app.sh root:CANARYargument@tcp(n1:4000)/db"
    ran = raftmon("run", "--nodes=2", "--fault=none", "--json", f"--client={program}", cwd=tmp_path)
    run = find_run(None, tmp_path / "store").path
    assert list_canaries(run) >= {"login", "shell", "prefix", "output", "variable", "argument"}

    shared = share(run, tmp_path / "shared")
    assert search(shared, run / "report.html", run / "plots.svg") == {}
    assert not find_canaries(ran.stdout.encode())
    assert "your program (sh) private: the program's arguments, variables, output" in capsys.readouterr().out

    status, verdict = say(capsys, "check", shared / "zip")
    assert (status, "c1 exited with status 3" in verdict) == (1, True), verdict
    assert "public-value" in (shared / "csv/operations.csv").read_text()
    copy = unpack(shared / "zip", tmp_path / "unpacked").path
    assert "HOLDS ledger" in say(capsys, "timeline", copy)[1]
    assert "public-value" in say(capsys, "messages", copy, "--format=json")[1]

    main(["export", str(run), f"--zip={tmp_path / 'whole.zip'}", "--private-data"])
    main(["explain", str(run), f"--html={tmp_path / 'whole.html'}", "--private-data"])
    assert list_canaries(tmp_path / "whole.zip") >= {"login", "shell", "output", "argument"}
    assert "argument" in list_canaries(tmp_path / "whole.html")
    assert {path.stat().st_mode & 0o777 for path in tmp_path.glob("whole.*")} == {0o600}


@pytest.mark.servers
@pytest.mark.sandbox
def test_nothing_of_a_program_or_a_rules_option_is_shared_from_a_test(tmp_path, capsys):
    (tmp_path / "test_it.py").write_text(SPAWNING_TEST)
    (tmp_path / "quiet.py").write_text("def configure(context): context.options['hook']\ndef packet(view): pass")
    options = ["--nodes=2", "--raftmon-rules=quiet.py", "--raftmon-rule-option=hook=CANARYoption"]
    done = subprocess.run([sys.executable, "-m", "pytest", *options], cwd=tmp_path, capture_output=True, text=True)
    assert "CANARYvariable" in done.stdout, done.stdout + done.stderr
    run = find_run(None, tmp_path / "store").path
    assert list_canaries(run) >= {"event", "file", "key", "value", "argument", "variable", "option"}

    shared = share(run, tmp_path / "shared")
    assert search(shared, run / "report.html") == {}
    status, verdict = say(capsys, "check", shared / "zip")
    assert (status, "test_it failed" in verdict) == (1, True), verdict


@pytest.mark.cluster(nodes=1)
def test_code_on_a_host_makes_the_run_private(cluster):
    assert not is_private(Recording(cluster.inner.folder))
    with cluster.on("c1"):
        assert is_private(Recording(cluster.inner.folder))


@pytest.mark.cluster(nodes=1)
def test_handing_out_the_endpoints_makes_the_run_private(cluster):
    assert not is_private(Recording(cluster.inner.folder))
    assert cluster.endpoints
    assert is_private(Recording(cluster.inner.folder))


@pytest.mark.servers
@pytest.mark.sandbox
def test_no_file_of_a_sweep_and_no_comment_has_the_value_of_a_rules_option(tmp_path):
    (tmp_path / "comments.py").write_text(COMMENTING_RULES)
    options = ["--duration=1", "--rate=20", "--rules=comments.py", "--rule-option=hook=https://n1/CANARYoption"]
    swept = raftmon("sweep", "--name=mine", "--nodes=2", "--faults=none", "--", *options, cwd=tmp_path)
    sweep = tmp_path / "store" / "mine"
    run = find_run(None, tmp_path / "store").path
    assert "option" in list_canaries(run / "packets.pcapng") & list_canaries(run / "messages.sqlite"), swept.stderr

    shared = share(run, tmp_path / "shared")
    assert list(search(sweep, shared, run / "report.html")) == [str(sweep / "private-matrix.json")]
    assert "ValueError (left out)" in (sweep / "junit.xml").read_text()
    assert "CANARY" not in render_two_runs(Recording.open(run), Recording(unpack(shared / "zip", tmp_path / "copy")))


@pytest.mark.servers
@pytest.mark.sandbox
def test_no_value_of_a_rules_option_is_shared(tmp_path, capsys):
    (tmp_path / "notify.py").write_text(RULES)
    options = ["--rule-option=hook=https://n1/CANARYoption", "--rule-option=api_token=/CANARYtoken"]
    short = ["--nodes=2", "--fault=none", "--duration=1", "--rate=20"]
    ran = raftmon("run", *short, "--rules=notify.py", *options, cwd=tmp_path)
    run = find_run(None, tmp_path / "store").path
    assert (tmp_path / "token.txt").read_text() == "/CANARYtoken"
    assert list_canaries(run) == {"option"}

    shared = share(run, tmp_path / "shared")
    assert search(shared, run / "report.html", run / "plots.svg") == {}
    status, verdict = say(capsys, "check", shared / "zip")
    assert (status, "ValueError (left out)" in verdict) == (ran.returncode, True), verdict

    replay = raftmon("run", "--replay", unpack(shared / "zip", tmp_path / "unpacked").path, "--trust", cwd=tmp_path)
    assert (replay.returncode, "RAFTMON_SECRET_HOOK" in replay.stderr) == (64, True), replay.stderr


@pytest.mark.sandbox
def test_no_secret_flag_and_no_line_of_a_crashed_nodes_log_is_shared(tmp_path, capsys):
    shutil.copytree(MY_RAFT, tmp_path, dirs_exist_ok=True)
    (tmp_path / "crashing.py").write_text(CRASHING_SERVER)
    system = (MY_RAFT / "my-raft.toml").read_text().replace("server.py", "crashing.py")
    (tmp_path / "crashing.toml").write_text(system)
    flags = [
        "--server-flag=--password=48291377",
        "--server-flag=--api-token=/CANARYflag",
        "--server-flag=--token-ttl=300",
    ]
    short = ["--nodes=1", "--fault=none", "--duration=2", "--rate=20", "--start-timeout=20"]
    ran = raftmon("run", "--system=crashing.toml", *short, *flags, cwd=tmp_path)
    run = find_run(None, tmp_path / "store").path
    assert "CANARYlast" in ran.stdout, ran.stdout + ran.stderr
    assert "--password=48291377" in (tmp_path / "arguments.txt").read_text()

    shared = share(run, tmp_path / "shared")
    assert search(shared, run / "report.html", run / "plots.svg") == {}
    assert list_canaries(run) == {"log", "last"}
    assert "--token-ttl=300" in (shared / "report.html").read_text()
    assert say(capsys, "check", shared / "zip")[0] == 1
    explanation = say(capsys, "explain", unpack(shared / "zip", tmp_path / "unpacked").path)[1]
    assert "n1 ended with exit code 2: panic (left out)" in explanation


@pytest.fixture
def private_run(tmp_path):
    """A stored run of an earlier release, with a program."""
    run = unpack(Path(*recording.__path__, "failover.zip"), tmp_path / "store")
    for name in (CONFIG, RESULTS):
        run.save(name, run.read(name) | {"config": run.read(CONFIG)["config"] | {"programs": ["app CANARYargument"]}})
    return run


@pytest.mark.slow
def test_what_is_not_listed_is_left_out_and_the_rest_is_read(private_run, tmp_path, capsys):
    run = private_run
    for name in (CONFIG, RESULTS, "monitor.json", "monitor-config.json"):
        run.save(name, run.read(name) | {"new_text": "CANARYfield", "new_number": 48291377})
    lines = [json.loads(line) | {"new_text": "CANARYevent"} for line in run.events.read_text().splitlines()]
    lines.append({"event": "a new kind", "time_ns": lines[-1]["time_ns"], "node": "CANARYkind"})
    run.events.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    (run.path / "new.json").write_text("CANARYfile")
    with contextlib.closing(sqlite3.connect(run.messages)) as database:
        database.executescript(
            "CREATE TABLE new_table (text TEXT); INSERT INTO new_table VALUES ('CANARYtable');"
            "ALTER TABLE messages ADD COLUMN new_column TEXT NOT NULL DEFAULT '';"
            "UPDATE messages SET new_column = 'CANARYcolumn'"
        )
    assert list_canaries(run.path) == {"argument", "field", "48291377", "event", "kind", "file", "table", "column"}

    shared = share(run.path, tmp_path / "shared")
    assert search(shared) == {}
    copy = unpack(shared / "zip", tmp_path / "unpacked").path
    assert say(capsys, "check", copy)[0] == 0
    assert say(capsys, "timeline", copy) == say(capsys, "timeline", run.path)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["otlp", "jaeger"])
def test_spans_name_the_run_and_not_its_temporary_copy(private_run, tmp_path, form):
    assert main(["export", str(private_run.path), f"--{form}={tmp_path / form}"]) == 0
    assert json.dumps("/".join(private_run.path.parts[-2:])) in (tmp_path / form).read_text()


@pytest.mark.slow
def test_an_export_has_plots_that_are_drawn_from_what_is_shared(private_run, tmp_path):
    (private_run.path / "plots.svg").write_text("CANARYplots")
    assert main(["export", str(private_run.path), f"--zip={tmp_path / 'run.zip'}"]) == 0

    assert search(tmp_path / "run.zip") == {}
    assert "kill-leader" in (unpack(tmp_path / "run.zip", tmp_path / "copy").path / "plots.svg").read_text()


@pytest.mark.slow
def test_a_fact_that_is_not_listed_leaves_the_verdict_as_it_is(private_run, monkeypatch):
    crash = ExitRow("n1", "n1", 1, 2, ExitKind.BY_ITSELF, 0.0, stayed_down=False)
    facts = {"running": ["n1", "n2", "n3"], "exits": [msgspec.to_builtins(crash)], "settled_checks": []}
    private_run.save(RESULTS, private_run.read(RESULTS) | facts | {"final_check": None})  # or its format waives a check
    save_results(private_run, judge(Recording(private_run)))
    assert Recording(private_run).results.valid is Valid.NO

    select = shared_copy._RECORDS[RESULTS]
    unlisted = {RESULTS: lambda results: {name: value for name, value in select(results).items() if name not in facts}}
    monkeypatch.setattr(shared_copy, "_RECORDS", shared_copy._RECORDS | unlisted)
    with shared_copy.open_shared(private_run) as shared:
        assert not Recording(shared.folder).facts.exits
        assert judge(Recording(shared.folder)).valid is Valid.NO


@pytest.mark.slow
def test_an_earlier_run_is_shared_without_what_its_release_did_not_hide(private_run, tmp_path, capsys):
    run = private_run
    settings = {
        "server_flags": ["--password=48291377", "--api-token=/CANARYflag"],
        "options": {"token": 48291377},
        "workload_options": ["db_password=CANARYworkload"],
        "rule_options": ["hook=CANARYoption"],
    }
    for name in (CONFIG, RESULTS):
        run.save(name, run.read(name) | {"config": run.read(CONFIG)["config"] | settings})
    crash = {"event": "node died", "time_ns": 1, "node": "n1", "tail": "CANARYlog", "last_word": "panic: CANARYlast"}
    with run.events.open("a") as events:
        print(json.dumps(crash), file=events)
    started = {"kind": "started", "instance": "c1", "time_ns": 1, "text": "started: app CANARYargument"}
    failed = started | {"kind": "failed", "status": 3, "text": "exited with status 3 (last output: CANARYoutput)"}
    (run.path / "applications.jsonl").write_text("\n".join(map(json.dumps, [{"format": 1}, started, failed])))

    shared = share(run.path, tmp_path / "shared")
    assert search(shared) == {}
    status, verdict = say(capsys, "check", shared / "zip")
    assert (status, "c1 exited with status 3" in verdict) == (1, True)
