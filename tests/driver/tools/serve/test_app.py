"""The store's pages: nothing without the token, nothing outside the store, everything from outside escaped."""

import gc
import io
import subprocess
import zipfile
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from raftmon.driver.analysis.exports.tables import RunRows
from raftmon.driver.analysis.report.report import render_report
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, RESULTS, RunFolder
from raftmon.driver.tools.serve.app import application
from raftmon.driver.tools.serve.query import ask
from raftmon.monitor.raft.database.store import MessageStore
from raftmon.setup.errors import InputError
from tests.monitor.raft.wire import message
from tests.support.command_line import command_line
from tests.support.counters import complete_counters

TOKEN = "a-token-of-some-length"
HOSTILE = '<script>document.title="executed"</script>"\'&'


def made(store: Path, name: str, verdict: str = "valid") -> RunFolder:
    run = RunFolder.create(store, name)
    run.save(CONFIG, {"config": {"system": "etcd", "workload": HOSTILE, "faults": HOSTILE, "seed": "7"}, "nodes": {}})
    run.save(RESULTS, {"valid": verdict, "sentences": [HOSTILE], "began_ns": 1, "clients": {"ok": 3}})
    run.history.write_bytes(
        b'{"index":0,"time_ns":5,"process":0,"type":"invoke","f":"read","key":"k","value":null}\n'
        b'{"index":1,"time_ns":9,"process":0,"type":"ok","f":"read","key":"k","value":"<b>"}\n'
    )
    (run.path / "report.html").write_text("<h1>the report</h1>")
    record = MessageStore(run.path / "messages.sqlite")
    record.add(message("MsgVote", "n1", "n2", 3))
    record.flush()
    return run


@pytest.fixture
def store(tmp_path: Path) -> Path:
    return tmp_path / "store"


def client(store: Path, host: str = "127.0.0.1:1234", *, cookie: bool = True) -> TestClient:
    found = TestClient(application(store, TOKEN), base_url=f"http://{host}", follow_redirects=True)
    if cookie:
        assert found.get("/", params={"token": TOKEN}).status_code == 200
    return found


def at(run: RunFolder) -> str:
    return f"/run/{run.path.parent.name}/{run.path.name}"


def test_nothing_is_shown_without_the_token_or_under_another_name(store: Path) -> None:
    run = made(store, "one")
    stranger = client(store, cookie=False)
    for path in (
        "/",
        at(run),
        f"{at(run)}/cluster",
        f"{at(run)}/report",
        f"{at(run)}/zip",
        "/web/serve.js",
        "/?token=wrong",
    ):
        assert stranger.get(path).status_code == 403, path
    assert client(store, "evil.example:1234", cookie=False).get("/", params={"token": TOKEN}).status_code == 421


def test_the_token_leaves_the_address_at_once(store: Path) -> None:
    made(store, "one")
    answer = client(store, cookie=False).get("/", params={"token": TOKEN})
    assert answer.history[0].status_code == 303
    assert TOKEN not in str(answer.url)
    assert "httponly" in answer.history[0].headers["set-cookie"].lower()


def test_servers_on_one_host_do_not_lock_each_other_out(store: Path) -> None:
    made(store, "one")
    browser = client(store)
    jar = dict(browser.cookies)
    other = TestClient(application(store, "another-token-of-the-user"), base_url="http://127.0.0.1:4321", cookies=jar)
    assert other.get("/").status_code == 403
    assert other.get("/", params={"token": "another-token-of-the-user"}).status_code == 200
    browser.cookies.update(other.cookies)
    assert browser.get("/").status_code == 200


@pytest.mark.parametrize(("host", "status"), [("127.0.0.1", 200), ("localhost:80", 200), ("evil.example", 421)])
def test_port_80_is_not_in_the_host(store: Path, host: str, status: int) -> None:
    made(store, "one")
    browser = client(store, cookie=False)
    assert browser.get("/", params={"token": TOKEN}, headers={"host": host}).status_code == status


def test_a_link_in_a_chat_works_and_keeps_its_question(store: Path) -> None:
    made(store, "one")
    answer = client(store, cookie=False).get("/", params={"token": TOKEN, "where": 'name = "two"'})
    assert "samesite=lax" in answer.history[0].headers["set-cookie"].lower()  # strict: not sent after a click elsewhere
    assert (answer.status_code, answer.url.params["where"]) == (200, 'name = "two"')


def test_a_run_has_its_version_and_a_time_that_people_read(store: Path) -> None:
    run = made(store, "one")
    run.save(CONFIG, {"config": {"system": "etcd", "server": "etcd@3.5.30"}, "nodes": {}})
    listed = client(store).get("/").text
    time = run.path.name
    assert "<td>etcd 3.5.30</td>" in listed
    assert f">{time[:4]}-{time[4:6]}-{time[6:8]} {time[9:11]}:{time[11:13]}:{time[13:15]}</span></td>" in listed
    assert f'<a href="{at(run)}">one</a>' in listed


def test_an_attempt_at_a_scenario_is_a_run_with_its_outcome_and_the_issue(store: Path) -> None:
    run = RunFolder.create(store, "reproduce-etcd-1")
    run.save(CONFIG, {"config": {"seed": "3"}, "scenario": "etcd-1", "server": "etcd@3.5.1", "control": False})
    shown = {"outcome": "shown", "title": "a title", "sentence": "two leaders", "sources": ["https://example.org/1"]}
    run.save(RESULTS, {"valid": "unknown", "scenario": shown})
    report = client(store).get(f"{at(run)}/report").text
    for words in ("✗ SHOWN", "a title", "shown: two leaders", "etcd-1 --only affected --seed 3 --affected etcd@3.5.1"):
        assert words in report
    assert "<p>two leaders</p>" in client(store).get("/").text
    assert '<a href="https://example.org/1">' in client(store).get(f"{at(run)}/files").text
    assert "/linearization" not in client(store).get(at(run)).text


def test_a_run_without_a_report_opens_on_one_that_is_not_stored(store: Path) -> None:
    run = made(store, "one")
    (run.path / "report.html").unlink()
    assert f'<iframe src="{at(run)}/report"' in client(store).get(at(run)).text
    report = client(store).get(f"{at(run)}/report")
    assert "✓ VALID" in report.text
    assert report.headers["content-security-policy"].startswith("sandbox")
    assert not (run.path / "report.html").exists()


@pytest.mark.parametrize("verdict", list(Valid))
def test_the_list_has_the_users_rules_and_the_reason_of_a_failure(store: Path, verdict: Valid) -> None:
    run = made(store, "one")
    run.save(RESULTS, {"valid": verdict, "checkers": {"register": Result(verdict, "register", "<why>").as_json()}})
    windows = [{"name": "r1", "rule": "MsgVote drop"}, {"name": "wan", "rule": "all delay 9ms"}]
    run.save(
        "monitor.json",
        complete_counters({"rules": {"r1": {}, "wan": {}}, "rule_windows": windows, "rule_owners": {"wan": "setup"}}),
    )
    listed = client(store).get("/").text
    assert ("history: &lt;why&gt;" in listed) == (verdict is not Valid.YES)
    assert "MsgVote drop" in listed
    assert "9ms" not in listed


@pytest.mark.parametrize(("worked_s", "listed_s"), [(29, 29), (302, 300)])
def test_the_list_has_the_length_of_a_run_that_ended_early(store: Path, worked_s: int, listed_s: int) -> None:
    run = made(store, "one")
    plan = {"config": {"duration_s": 300}}
    run.save(CONFIG, plan)
    run.save(RESULTS, plan | {"valid": "valid", "began_ns": 1, "ended_ns": 1 + worked_s * 10**9})
    assert f"<td>{listed_s}</td>" in client(store).get("/").text


def test_runs_are_listed_filtered_and_counted(store: Path) -> None:
    made(store, "good")
    made(store, "bad", "invalid")
    browser = client(store)
    assert browser.get("/").text.count('type="checkbox"') == 2
    only = browser.get("/", params={"where": 'verdict = "invalid"'}).text
    assert "bad/" in only
    assert "good/" not in only
    assert "✗ invalid" in only  # a sign beside the colour
    assert (
        "cannot be read" in browser.get("/", params={"where": "verdict ="}).text
        or "column" in browser.get("/", params={"where": "verdict ="}).text
    )


@pytest.mark.slow
def test_whatever_comes_from_outside_is_text(store: Path) -> None:
    run = made(store, "one")
    browser = client(store)
    for path in (
        "/",
        at(run),
        f"{at(run)}?sql=SELECT+value+FROM+operations",
        "/?where=" + HOSTILE,
        "/compare?run=" + HOSTILE,
    ):
        page = browser.get(path)
        assert "<script>document" not in page.text, path
        assert "default-src 'none'" in page.headers["content-security-policy"]


@pytest.mark.slow
def test_a_run_shows_its_verdict_its_files_and_answers_questions(store: Path) -> None:
    run = made(store, "one")
    browser = client(store)
    page = browser.get(f"{at(run)}/files").text
    assert "history.jsonl" in page
    assert "raftmon run" in page
    asked = browser.get(at(run), params={"sql": "SELECT kind, term FROM messages"}).text
    assert "<td>MsgVote</td><td>3</td>" in asked
    assert browser.get(f"{at(run)}/report").text == "<h1>the report</h1>"
    assert browser.get(f"{at(run)}/file/history.jsonl").content == run.history.read_bytes()
    inside = zipfile.ZipFile(io.BytesIO(browser.get(f"{at(run)}/zip").content)).namelist()
    assert any(name.endswith("/results.json") for name in inside)


@pytest.mark.slow
def test_a_run_has_its_linearization_page_and_a_broken_history_is_answered_in_words(store: Path) -> None:
    run = made(store, "one")
    browser = client(store)
    page = browser.get(f"{at(run)}/linearization.html")
    assert "The anomaly's operations" in page.text  # a read of what nobody wrote
    assert "default-src 'none'" in page.headers["content-security-policy"]
    run.history.write_bytes(b"\x00")
    assert "no linearization to draw" in browser.get(f"{at(run)}/linearization.html").text


@pytest.mark.parametrize(
    "path", ["/run/one/..", "/run/../x", "/run/a/b", "/web/..%2Fapp.py", "/web/app.py", "/compare?run=a"]
)
def test_what_is_not_in_the_store_is_not_found(store: Path, path: str) -> None:
    made(store, "one")
    assert client(store).get(path).status_code in (404, 403)


def test_links_and_files_outside_are_not_served(store: Path, tmp_path: Path) -> None:
    run = made(store, "one")
    (tmp_path / "secret").write_text("secret")
    (run.path / "link").symlink_to(tmp_path / "secret")
    browser = client(store)
    assert "link" not in browser.get(f"{at(run)}/files").text.split("<h2>Files")[1]
    for inside in ("link", "../../../secret", "..%2f..%2f..%2fsecret"):
        assert "secret" not in browser.get(f"{at(run)}/file/{inside}").text.replace(inside, "")


def test_two_runs_stand_side_by_side(store: Path) -> None:
    runs = [made(store, "good"), made(store, "bad", "invalid")]
    names = [f"{run.path.parent.name}/{run.path.name}" for run in runs]
    page = client(store).get("/compare", params={"run": names}).text
    assert "the verdict: invalid, it was valid" in page


def test_two_runs_show_each_setting_that_differs_and_the_counts_of_the_terminal(store: Path) -> None:
    runs = [made(store, "one"), made(store, "two")]
    differing = {"options": {"serializable": True, "password": "hunter2"}, "link_latency_ms": 12.5}
    for run, settings in zip(runs, ({}, differing), strict=True):
        run.save(CONFIG, {"config": {"system": "etcd", "duration_s": 6, "op_timeout_s": 7, **settings}})
        counts = {"ok": 5, "fail": 186, "info": 1, "lost_races": 139, "latency_ms": {}}
        run.save(RESULTS, {"valid": "valid", "operations": {"cas": counts}})

    page = client(store).get("/compare", params={"run": [run.title for run in runs]}).text
    assert "<strong>etcd (serializable=true, password=…)</strong>" in page
    assert "<strong>12.5</strong>" in page
    assert "op_timeout_s" not in page
    assert "hunter2" not in page
    assert page.count("144 answered, 47 failed, 1 unknown") == 2
    assert "<td>cas</td><td>5</td><td>139</td><td>47</td>" in render_report(Recording(runs[0]))


@pytest.mark.slow
@pytest.mark.parametrize(
    "sql",
    [
        "DELETE FROM operations",
        "ATTACH '/etc/passwd' AS x",
        "SELECT 1; SELECT 2",
        "PRAGMA wire.user_version = 3",
        "SELECT load_extension('x')",
        "CREATE TABLE x (y)",
        "SELECT * FROM no_such",
        "WITH RECURSIVE x(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM x) SELECT max(n) FROM x",
    ],
)
def test_a_question_that_is_none_is_refused_and_changes_nothing(store: Path, sql: str, monkeypatch) -> None:
    monkeypatch.setattr("raftmon.driver.tools.serve.query.MAX_S", 0.2)
    run = made(store, "one")
    gc.collect()  # closes the database's writer, which then moves its journal into the file
    before = (run.path / "messages.sqlite").read_bytes()
    with pytest.raises(InputError, match="cannot be answered"):
        ask(RunRows(Recording(run)), sql)
    assert (run.path / "messages.sqlite").read_bytes() == before


@pytest.mark.slow
@pytest.mark.parametrize(
    "sql", ["SELECT randomblob(900000000)", f"SELECT {', '.join(['hex(zeroblob(50000000))'] * 40)}"]
)
def test_a_question_takes_no_more_memory_than_it_may(store: Path, sql: str) -> None:
    with pytest.raises(InputError, match="more than 256 MB"):
        ask(RunRows(Recording(made(store, "one"))), sql)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["history.jsonl", "messages.sqlite", "scene.json", "results.json"])
def test_links_out_of_a_run_are_not_followed(store: Path, name: str) -> None:
    run, secret = made(store, "one"), store.parent / "secret"
    secret.write_text('{"valid": "secret", "scene": "secret"}')
    (run.path / name).unlink(missing_ok=True)
    (run.path / name).symlink_to(secret)
    browser = client(store)
    assert "secret" not in browser.get("/").text
    for part in (
        "",
        "/scene",
        "/state",
        "/cluster",
        "/report",
        "/linearization",
        "/linearization.html",
        "/zip",
        f"/file/{name}",
        "?sql=SELECT+*+FROM+operations",
    ):
        answer = browser.get(f"{at(run)}{part}")
        assert (answer.status_code, f"{name} of this run is a symbolic link" in answer.text) == (404, True), part


@pytest.mark.slow
def test_too_many_rows_are_cut_and_said(store: Path) -> None:
    sql = "WITH RECURSIVE x(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM x WHERE n < 5000) SELECT n FROM x"
    answer = ask(RunRows(Recording(made(store, "one"))), sql)
    assert len(answer.rows) == 1000
    assert answer.more


@pytest.mark.slow
def test_the_command_prints_an_address_that_works(store: Path) -> None:
    import httpx2

    made(store, "one")
    process = subprocess.Popen(
        command_line("serve", "--store", store, "--token", "a+b&c=d e;f%"), stdout=subprocess.PIPE, text=True
    )
    try:
        address = process.stdout.readline().strip()
        assert address.startswith("http://127.0.0.1:")
        with httpx2.Client(follow_redirects=True) as browser:
            assert "one" in browser.get(address).text
    finally:
        process.terminate()
        assert process.wait(10) in (0, -15)
