"""What a run ends with fits on one screen and begins with what decides the verdict."""

from __future__ import annotations

import io
import re

import msgspec
import pytest
from rich.console import Console

from raftmon.adapters.hooks import POWER_CUT
from raftmon.driver.analysis.results.client_load import describe_unsent
from raftmon.driver.analysis.results.summary import box
from raftmon.driver.analysis.verdict.notes import describe_undecoded_traffic
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.config import StoredSettings
from raftmon.driver.storage.rule_faults import list_rule_windows
from raftmon.monitor.fidelity import disturbances
from tests.driver.analysis.results.test_conclusions import HEALTHY, measure
from tests.driver.analysis.results.test_outages import tell
from tests.support.counters import complete_counters, make_counters
from tests.support.results import make_results

S = 10**9
ROW = {"ok": 900, "fail": 90, "info": 3, "latency_ms": {"p50": 2.0, "p99": 9.0, "max": 40.0}}
CUT = {
    "name": "halves",
    "did": "cut n1<->n2",
    "start_ns": 1 * S,
    "in_force_ns": 3 * S,
    "stop_ns": 6 * S,
    "receipt": {"verdict": "confirmed", "sentence": "81 of 81 packets stopped"},
}
LINEARIZABLE = "valid: 993 operations on 5 keys are linearizable (993 operations judged, 3 indefinite, 0 passed over)"
VALID = {
    "valid": "valid",
    "began_ns": 0,
    "sentences": [LINEARIZABLE],
    "checkers": {"register": {"valid": "valid", "sentence": LINEARIZABLE}},
    "operations": {"read": ROW, "write": ROW},
    "faults": [CUT],
    "leader_before": {"leader": "n1", "term": 2},
    "leader_after": {"leader": "n2", "term": 4},
    "monitor": {"packets": 9000, "finished": True, "own_time_us": {"p50": 5}},
    "latency_ms": {"p50": 2.0, "p99": 9.0, "max": 40.0},
    "clients": {"all_p50_ms": 2.0, "all_p99_ms": 9.0},
}


def shown(results, width=100, folder="store/etcd-register/1", verbose=False):
    console = Console(width=width, record=True, file=io.StringIO())
    console.print(box(make_results(results), folder, verbose=verbose))
    return console.export_text()


def test_a_valid_run_fits_on_one_screen_and_ends_with_the_report_and_one_command():
    text = shown(VALID, width=80)
    assert len(text.splitlines()) <= 24
    assert "993 operations on 5 keys are linearizable " in text
    assert "1,800 answered, 180 failed, 6 unknown; p50 2.0 ms, p99 9.0 ms" in text
    assert "report   store/etcd-register/1/report.html" in text
    assert "next  raftmon timeline store/etcd-register/1" in text
    assert "9,000 packets seen, 0 recorded" in shown(VALID, verbose=True)
    for word in ("packets", "standstill", "confirmed", "judged", "valid:"):
        assert word not in text


@pytest.mark.parametrize("unseen", [0, 26])
def test_writes_that_the_log_could_not_show_need_no_verbose_summary(unseen):
    checkers = {result.checker: result.as_json() for result in HEALTHY}
    checkers["wire"]["details"] = {"entries": 65, "unseen": unseen}

    text = shown({**VALID, "checkers": checkers}, width=200)

    assert ("26 writes not compared" in text) == bool(unseen)


def test_the_box_of_a_default_run_leaves_room_for_the_prompt_on_a_terminal_of_24_rows():
    availability = measure(lambda node, at_s: node == "n3" and 2 <= at_s < 5)
    results = {
        **VALID,
        "sentences": [],
        "ended_ns": 20 * S,
        "checkers": {result.checker: result.as_json() for result in [*HEALTHY, availability]},
        "operations": {"cas": {**ROW, "ok": 1633, "fail": 379, "lost_races": 270}},
        "faults": [CUT, {**CUT, "did": "killed n2 (leader)", "leader_terms": [2, 3]}],
        "incidents": [
            tell(None, 16.0, 17.3, "kill-leader"),
            tell("n3", 6.8, 13.5, "partial-partition"),
            tell("n2", 16.0, 18.5, "kill-leader"),
        ],
    }
    for incident, phases in zip(results["incidents"], (2, 3, 3), strict=True):
        incident["phases"] = incident["phases"][:1] * phases
    results["incidents"][0]["phases"][-1]["kind"] = "election"
    folder = "store/etcd-register/20261229T004954.156469Z"
    text = shown(results, width=80, folder=folder)
    assert len(text.splitlines()) <= 23
    assert text.index("killed n2") < text.index("served no client") < text.index("109 failed")
    for detail in ("2 properties: one_vote, vote_log", "5,555 committed writes", "n1 led at the start"):
        assert detail not in text
        assert detail in shown(results, verbose=True)
    for whole in (
        "availability  the whole cluster served no client",
        f"{folder}/report.html",
        f"raftmon timeline {folder}",
    ):
        assert whole in text


def test_a_path_that_is_too_long_for_the_box_breaks_after_a_slash():
    text = shown(VALID, width=80, folder="/home/someone/projects/raftmon/store/etcd-register/20261229T004954.156469Z")
    assert re.search(
        r"report +/home/someone/projects/raftmon/store/etcd-register/ +│\n│ +20261229T004954.156469Z/report.html", text
    )
    assert {len(line) for line in text.splitlines()} == {80}


def test_the_latency_from_the_scheduled_start_says_so_and_is_shown_only_with_a_backlog():
    behind = {**VALID, "clients": {"all_p99_ms": 1800.0}, "config": {"rate": 20}}
    assert "p99 1.8 s including the wait to be sent" in shown(behind, 200)
    assert "wait to be sent" not in shown({**VALID, "config": {"rate": 20}})


def test_a_refused_compare_and_set_is_no_failure():
    operations = {"cas": {**ROW, "fail": 30, "lost_races": 24}, "write": {**ROW, "fail": 25}}
    assert "1,824 answered, 31 failed" in shown({**VALID, "operations": operations})
    assert re.search("cas +900 +24 +6 +3 ", shown({**VALID, "operations": operations}, verbose=True))


def test_an_unknown_verdict_and_an_idle_rule_name_the_troubleshooting_page():
    idle = {**VALID["monitor"], "rules": {"mine": {"packets": 0, "hits": 0, "bytes": 0, "errors": 0}}}
    assert "docs/troubleshooting.md" in shown({**VALID, "valid": "unknown"})
    assert "docs/troubleshooting.md" in shown({**VALID, "monitor": idle})
    assert "docs/troubleshooting.md" not in shown(VALID)


def test_a_fault_is_told_from_when_it_was_in_force():
    assert "3.0s  halves: cut n1<->n2 for 3.0 s" in shown(VALID)


def test_the_length_of_a_power_cut_is_not_that_of_its_losses():
    power_cut = {**CUT, "hard": POWER_CUT, "links": [], "did": "n3 lost nothing: all it had written was synced"}
    assert "was synced; off for 3.0 s" in shown({**VALID, "faults": [power_cut]}, width=200)


def test_a_fault_has_the_terms_of_its_leaders_and_not_those_of_a_candidate_that_was_cut_off():
    assert "term 2 → 5" not in shown({**VALID, "faults": [{**CUT, "terms": [2, 5], "leader_terms": [2, 2]}]})
    assert "term 2 → 3" in shown({**VALID, "faults": [{**CUT, "terms": [2, 5], "leader_terms": [2, 3]}]})


@pytest.mark.parametrize(
    ("fields", "is_late"),
    [({"planned_s": [1.8, 5]}, True), ({"planned_s": [2.9, 5]}, False), ({"planned_s": [0, 5], "when": "vote"}, False)],
)
def test_a_fault_that_began_late_says_so(fields, is_late):
    text = shown({**VALID, "faults": [CUT | fields]})
    assert ("halves began 1.2 s later than planned" in text) == ("later than planned" in text) == is_late


def test_many_faults_are_totals_that_fit_80_columns():
    faults = [
        {**CUT, "name": "full-partition-one", "in_force_ns": at * S, "stop_ns": (at + 1) * S} for at in range(1, 7)
    ]
    results = {**VALID, "faults": faults, "incidents": [tell(None, 1234.5, 1247.0, "full-partition-one")]}
    assert re.search(r"full-partition-one +6 +1 +12.5 s +12.5 s +1234.5 s", shown(results, width=80))
    assert "cut n1<->n2" not in shown(results)
    assert shown(results, verbose=True).count("cut n1<->n2 for 1.0 s") == 6


@pytest.mark.parametrize(("unsent", "is_shown"), [(9, False), (40, True)])
def test_a_missed_rate_has_no_warning_if_an_incident_explains_it(unsent, is_shown):
    counts, config = {"ok": 60 - unsent, "unsent": unsent}, {"rate": 10, "nodes": 3, "clients": 5}
    warnings = describe_unsent(FleetStats(**counts), StoredSettings(**config), is_disturbed=False)
    results = {**VALID, "clients": counts, "config": config, "warnings": warnings}
    assert "raise --clients" in shown(results, width=200)
    text = shown({**results, "incidents": [tell("n3", 0.2, 6.0, "rule black_hole")]}, width=200)
    assert ("raise --clients" in text) == is_shown


def test_a_cut_names_the_leader_that_it_hit(tmp_path):
    (tmp_path / "events.jsonl").write_text('{"event": "status", "time_ns": 1, "node": "n1", "role": "leader"}\n')
    for nodes in (["n1", "n2"], ["n2", "n3"]):
        text = shown({**VALID, "faults": [{**CUT, "nodes": nodes, "links": ["->".join(nodes)]}]}, folder=str(tmp_path))
        assert ("(leader n1)" in text) == ("n1" in nodes)


def test_a_fault_that_acted_when_clients_had_ended_says_so():
    late = {**CUT, "in_force_ns": 21 * S, "stop_ns": 22 * S}
    ended = {**VALID, "faults": [CUT, late], "ended_ns": 23 * S, "config": {"duration_s": 20.0}}
    text = shown(ended)
    assert text.count("(after the clients had ended)") == 1
    assert "21.0s  halves: cut n1<->n2 for 1.0 s (after the clients had ended)" in text


def test_what_is_wrong_comes_first_with_its_cause_and_the_known_bug():
    wrong, unsure = "invalid: Raft property read_index violated", "unknown: the limit was met"
    text = shown(
        {
            **VALID,
            "valid": "invalid",
            "sentences": [*VALID["sentences"], unsure, wrong],
            "checkers": {
                "register": {"sentence": VALID["sentences"][0], "valid": "valid"},
                "wire": {"sentence": unsure, "valid": "unknown"},
                "invariants": {"sentence": wrong, "valid": "invalid"},
            },
            "explanations": [{"anomaly": wrong, "blame": "a server broke a rule", "known": "looks like etcd-21399"}],
        }
    )
    order = [
        "INVALID",
        "Raft property read_index",
        "why: a server",
        "looks like etcd-21399",
        "unknown: the limit",
        "993",
    ]
    assert [text.index(words) for words in order] == sorted(text.index(words) for words in order)
    assert re.search(r"next +raftmon explain store/etcd-register/1", text)


def test_the_seed_is_there_where_a_run_may_have_to_be_played_again():
    config = {"config": {"seed": "7f81384b"}}
    assert "seed     7f81384b" in shown({**VALID, **config, "valid": "invalid"})
    assert "7f81384b" not in shown({**VALID, **config})


def test_a_slow_monitor_has_one_line_and_a_lost_one_too():
    text = shown({**VALID, "disturbed": ["held packets left 170.0 ms late at p99, more than 20 ms"]}, width=200)
    assert "times    disturbed: held packets left 170.0 ms late" in text
    assert "The verdict stands" in text
    assert "monitor  did not end properly" in shown({**VALID, "monitor": None})
    assert "did not end" not in shown({**VALID, "monitor": None, "config": {"monitored": False}})


@pytest.mark.parametrize(
    ("worst_ms", "others", "text"),
    [
        (82, [], "20 ms. None was above 82 ms, so the verdict and the outages stand"),
        (900, [], "20 ms. The verdict stands, the times do not"),
        (82, ["it had no CPU"], "disturbed: it had no CPU. The verdict stands, the times do not"),
    ],
)
def test_a_disturbance_says_how_far_it_reaches(worst_ms, others, text):
    monitor = {**VALID["monitor"], "hold_lateness_ms": {"p99": 34.6, "max": worst_ms}}
    assert text in shown(
        {**VALID, "monitor": monitor, "disturbed": disturbances(make_counters(monitor)) + others}, width=200
    )


def test_two_leaders_are_told_and_terms_of_two_groups_are_not_one():
    both = {"sentence": "n1 and n2 both said that they led from 4.9 s to 20.0 s, for 15.1 s", "ms": 15100.0}
    both |= {"nodes": ["n1", "n2"], "terms": [0, 0], "group": "", "start_ns": 1, "stop_ns": 2, "witness": "status"}
    text = shown({**VALID, "leaders_at_once": [both]})
    assert "n1 led at the start, n2 at the end, term 2 → 4" in text
    assert both["sentence"] in text
    other = shown({**VALID, "leader_after": {"leader": "n2", "term": 1, "group": "topic-0"}})
    assert "n1 led at the start, n2 at the end " in other


def test_what_rules_on_messages_missed_is_told():
    reach = {"links": {"n1->n2": {"read": 1, "unread": 7, "unread_bytes": 900}}}
    assert "message rules missed some traffic" in shown({**VALID, "monitor": {**VALID["monitor"], "messages": reach}})


def counters(size=436_000, **messages):
    return {"recorder": {"packets": 900, "bytes": size, "sinks": {"messages": {"messages": 0, **messages}}}}


@pytest.mark.parametrize(
    ("found", "system", "words"),
    [
        (counters(foreign_bytes=436_000), "x.py", "0 Raft messages read in 436 kB between nodes"),
        (counters(), "etcd", "0 Raft messages decoded in 900 packets"),
        (
            counters(1_200_000, messages=6, foreign_bytes=1_100_000),
            "x.py",
            "only 6 messages read in 1.2 MB between nodes: 1.1 MB were not understood",
        ),
    ],
)
def test_silence_on_the_wire_is_said(found, system, words):
    (said,) = describe_undecoded_traffic(make_counters(found), StoredSettings(system=system))
    assert words in said


def test_nothing_is_said_where_all_was_read_or_nothing_passed():
    assert describe_undecoded_traffic(make_counters(counters(messages=900)), StoredSettings(system="etcd")) == []
    assert describe_undecoded_traffic(make_counters(counters(size=0)), StoredSettings(system="x.py")) == []
    assert describe_undecoded_traffic(make_counters(), StoredSettings(system="etcd")) == []


def test_a_rule_of_a_part_of_the_run_is_told_once_and_among_the_faults():
    window = {"name": "r", "rule": "n1->* drop", "start_ns": 1 * S, "stop_ns": 2 * S, "hits": 9, "links": []}
    rules = {"r": {"packets": 9, "hits": 9}, "other": {"packets": 4, "hits": 4}}
    rules["mine"] = {"packets": 7, "hits": 2, "scripted": True}
    monitor = complete_counters({"rules": rules, "rule_windows": [window]})
    text = shown(
        {**VALID, "rule_windows": msgspec.to_builtins(list_rule_windows(make_counters(monitor))), "monitor": monitor}
    )
    assert text.index("rule r: n1->* drop (acted on 9)") < text.index("cut n1<->n2")  # in the order of time
    assert "r: matched 9" not in text
    assert "other: matched 4, acted on 4" in text
    assert "mine: was called for 7, acted on 2" in text


def test_a_run_without_packets_is_not_sent_to_the_timeline():
    assert "raftmon check -v store/etcd-register/1" in shown({**VALID, "config": {"monitored": False}})
