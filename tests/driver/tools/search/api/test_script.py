"""A program as a script that needs no raftmon, and a report that says what the script printed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.driver.scenarios.loader import LoadedScenario, load_scenario
from raftmon.driver.scenarios.scenario import Scenario
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.search.api import report
from raftmon.driver.tools.search.api import report as script
from raftmon.driver.tools.search.api.causes import is_private, known_faults
from raftmon.driver.tools.search.api.program import program_of
from raftmon.driver.tools.search.api.report import ScriptRun, check_scenario_report, run_script, script_of
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.errors import InputError

MAX_LINES = 50


@pytest.mark.parametrize("name", ["nats-raised-limit", "nats-two-limits", "nats-deleted-back", "kafka-old-retention"])
def test_the_script_of_a_known_fault_is_short_python(name: str) -> None:
    system = name.partition("-")[0]
    known = next(one for one in known_faults(system) if one.name == name)
    text = script_of(declared_api(system), known.program)
    compile(text, name, "exec")
    assert len(text.splitlines()) <= MAX_LINES
    assert "raftmon" not in text


def test_the_script_has_the_steps_with_their_values_and_what_the_model_expects() -> None:
    known = next(one for one in known_faults("nats") if one.name == "nats-deleted-back")
    text = script_of(declared_api("nats"), known.program)
    assert "do(js.delete_msg(s, 3))" in text  # "last" of three messages
    assert "any(one[s] != 1 for one in found)" in text
    assert text.index("js.delete_msg") < text.index("\nend(*NODES)\n") < text.index("found = [held")


def test_an_object_that_is_created_again_has_its_new_settings() -> None:
    known = next(iter(known_faults("kafka")))
    text = script_of(declared_api("kafka"), known.program)
    assert "create(s, **{'retention.ms': '2000'})" in text
    assert "ADMIN.delete_topics([s])[s].result(); time.sleep(1); create(s)\n" in text
    assert "any(one[s] != 60 for one in found)" in text


def test_a_script_of_etcd_has_the_flags_that_the_finding_needs() -> None:
    known = next(one for one in known_faults("etcd") if one.name == "etcd-18667")
    api = declared_api("etcd")
    assert "FLAGS = []\n" in script_of(api, known.program)
    assert "FLAGS = ['--snapshot-count=20']\n" in script_of(
        api, replace(known.program, settings={"snapshot-count": 20})
    )


def test_what_no_client_can_do_has_no_script() -> None:
    api = declared_api("nats")
    with pytest.raises(InputError, match="a script without raftmon cannot do cut leader"):
        script_of(
            api,
            program_of(
                {
                    "steps": [{"fault": "cut"}],
                    "objects": [{"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}],
                }
            ),
        )
    with pytest.raises(InputError, match="the official client has no line for grant"):
        check_scenario_report(load_scenario("etcd-12535"))
    with pytest.raises(InputError, match="has no PROGRAM over the server's API"):
        check_scenario_report(load_scenario("nats-cas"))


@pytest.mark.sandbox
def test_a_script_is_run_and_its_output_and_its_end_are_told(tmp_path: Path) -> None:
    server = tmp_path / "server"
    text = "import os\nprint(os.environ['PATH'].split(':')[0])\nprint('1 of 1 are wrong')\nos._exit(1)"
    ran = run_script(text.replace("os._exit", "raise SystemExit"), server)
    assert (ran.printed, ran.shows, ran.finished) == (f"{tmp_path}\n1 of 1 are wrong", True, True)
    failed = run_script("raise ValueError('broken')", server)
    assert ("ValueError: broken" in failed.printed, failed.shows, failed.finished) == (True, False, False)


@pytest.mark.servers
@pytest.mark.parametrize(
    ("system", "server", "steps", "held"),
    [
        (
            "ovsdb",
            "ovsdb@3.1.0",
            [
                {"request": "insert", "arguments": {"row": "a"}},
                {"request": "add", "arguments": {"row": "a"}, "times": 3},
                {"request": "set", "arguments": {"row": "a", "option": "x"}},
                {"fault": "compact"},
                {"fault": "restart-all"},
            ],
            "{'a': [['set', [1, 2, 3]], ['map', [['x', '1']]]]}",
        ),
        (
            "zookeeper",
            "zookeeper@3.8.0",
            [
                {"request": "create", "arguments": {"node": "a"}},
                {"request": "set", "arguments": {"node": "a", "version": "right"}, "times": 3},
                {"request": "delete", "arguments": {"node": "a", "version": "wrong"}},
                {"fault": "restart-all"},
                {"request": "set", "arguments": {"node": "a", "version": "right"}},
            ],
            "{'a': ['1.', 4]}",
        ),
        (
            "rabbitmq",
            "rabbitmq@3.10.8",
            [
                {"request": "publish", "arguments": {"size": 10}, "times": 3},
                {"request": "get", "arguments": {}},
                {"fault": "wait"},  # a broker that is killed at once forgets the queue (rabbitmq-new-queue)
                {"fault": "restart"},
                {"request": "publish", "arguments": {"size": 0}},
            ],
            "3",
        ),
        (
            "galera",
            "galera@10.11",
            [
                {"request": "put", "arguments": {"row": 1}, "times": 3},
                {"fault": "restart"},
                {"request": "count", "arguments": {}},
            ],
            "{'1': ['3.', 3]}",
        ),
    ],
)
def test_a_script_on_real_servers_tells_right_data_from_wrong(
    system: str, server: str, steps: list[dict[str, object]], held: str
) -> None:
    text = script_of(declared_api(system), program_of({"steps": steps}))
    assert len(text.splitlines()) <= MAX_LINES
    # The control needs no faults, and a restart costs as much as the start.
    control = script_of(declared_api(system), program_of({"steps": [step for step in steps if "fault" not in step]}))
    without_data = control.replace("range(30)", "range(1)").replace(f"!= {held}", "!= {}")
    with ThreadPoolExecutor() as pool:
        ran, wrong = pool.map(lambda one: run_script(one, resolve(server).path), [text, without_data])
    assert (ran.finished, ran.shows) == (True, False), ran.printed
    assert f"server 3 has {{'A': {held}}}" in ran.printed
    assert (wrong.finished, wrong.shows) == (True, True), wrong.printed


@pytest.mark.servers
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_script_of_nats_counts_a_stream_that_some_servers_do_not_hold(replicas: int) -> None:
    shape = {"replicas": replicas, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old", "copy": None}
    publish = {"request": "publish", "arguments": {"subject": "a", "size": 0, "rollup": False}, "times": 3}
    text = script_of(declared_api("nats"), program_of({"objects": [shape], "steps": [publish]}))
    ran = run_script(text, resolve("nats").path)
    assert (ran.finished, ran.shows, ran.printed.count("has {'A': 3}")) == (True, False, 3), ran.printed


@pytest.mark.servers
def test_a_script_of_etcd_shows_an_alarm_of_members_that_still_read() -> None:
    text = script_of(declared_api("etcd"), program_of({"steps": [{"fault": "wait"}]}))
    alarm = '{"action": "ACTIVATE", "memberID": 1, "alarm": "NOSPACE"}'
    raises = f"import urllib.request as u; u.urlopen('http://127.0.0.1:12371/v3/maintenance/alarm', b'{alarm}')"
    text = text.replace("time.sleep(2)", raises).replace("time.time() + 30", "time.time() + 1")
    ran = run_script(text, resolve("etcd@3.5.30").path)
    assert (ran.shows, "alarm:NOSPACE" in ran.printed) == (True, True), ran.printed


ON_REPLICA = "own = redis.Redis(port=6372); own.config_set('replica-read-only', 'no')"


@pytest.mark.servers
@pytest.mark.parametrize(
    ("more", "shows"),
    [
        ("db.xlen('A:x1')", False),
        ("db.xreadgroup('g1', 'w1', {'A:x1': '>'})", True),  # redis-12898: only entries-read differs
        (f"{ON_REPLICA}; own.expire('A:s1', 999)", True),
        (
            f"[db.xadd('A:x9', {{'f': 0}}, n) for n in range(1, 12)]; db.wait(2, 0); {ON_REPLICA}; "
            "own.xadd('A:x9', {'f': 1}, 12); db.xadd('A:x9', {'f': 2}, 12)",
            True,
        ),  # only the twelfth entry differs
    ],
)
def test_a_script_of_redis_compares_all_that_the_search_compares(more: str, shows: bool) -> None:
    api = declared_api("redis")
    wanted = ("SET string value PX", "RPUSH", "HSET ", "SADD", "ZADD", "PFADD", "XADD", "XGROUP CREATE ")
    requests = [next(name for name in api.requests if name.startswith(one)) for one in wanted]
    steps = [
        {"request": name, "arguments": {word: values[0] for word, values in api.requests[name].arguments.items()}}
        for name in requests
    ]
    text = script_of(api, program_of({"steps": steps}))
    assert len(text.splitlines()) <= MAX_LINES
    text = text.replace("until = time.time() + 30", f"db.wait(2, 0); {more}; db.wait(2, 0); until = time.time() + 3")
    ran = run_script(text, resolve("redis@7.0.15").path)
    assert (ran.finished, ran.shows) == (True, shows), ran.printed


def test_a_report_says_what_the_script_printed_and_whether_to_publish(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    binary = SimpleNamespace(system="nats", version="2.15.3", path=tmp_path)
    monkeypatch.setattr(report, "resolve", lambda _spec: binary)
    monkeypatch.setattr(script, "run_script", lambda text, _server: ScriptRun(text, "8 of 8 are wrong", True, True))
    api = declared_api("nats")
    known = next(iter(known_faults("nats")))
    restoring = program_of({"steps": [{"request": "restore"}]})
    assert is_private(api, FindingKind.LOST, restoring)
    assert not is_private(api, known.kind, known.program)
    scenario = Scenario(title="it is lost", seen="", needs="", system="nats")
    data = {"PROGRAM": {"finding": FindingKind.ENDED, **known.program.to_json()}}
    own = LoadedScenario(scenario, lambda _stage: None, "", data, folder=tmp_path)
    report.write_report(tmp_path / "r.md", own, "nats@2.15.3", {"nats@2.15.3": "8 of 8"}, "seen")
    text = (tmp_path / "r.md").read_text()
    assert text.startswith("# It is lost (nats 2.15.3)\n\n**Do not publish this.**")
    assert "```text\n8 of 8 are wrong\n```" in text
    assert "| nats@2.15.3 | 8 of 8 |" in text
    assert "The script showed the bug." in text
    for finished, said in ((True, "may be a race"), (False, "The script failed before it had a result.")):
        monkeypatch.setattr(script, "run_script", lambda text, _server, end=finished: ScriptRun(text, "", False, end))
        report.write_report(tmp_path / "r.md", own, "nats@2.15.3", {}, "seen")
        text = (tmp_path / "r.md").read_text()
        assert said in text
        assert ("may be a race" in text) is finished


@pytest.mark.parametrize("row", ["{}", "{0}", "a{b"])
def test_a_script_of_galera_keeps_the_braces_of_a_key(row: str) -> None:
    program = program_of({"steps": [{"request": "delete", "arguments": {"row": row}}]})
    lines = script_of(declared_api("galera"), program).splitlines()
    statements: list[str] = []
    cursor = SimpleNamespace(execute=statements.append)

    selected = [line for line in lines if line.startswith("def sql(") or "DELETE" in line]
    exec("\n".join(selected), {"ask": lambda _node: cursor, "RUN": [1], "OBJECTS": "A"})
    assert statements == [f"DELETE FROM test.A WHERE id = '{row}'"]
