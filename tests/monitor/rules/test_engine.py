"""Rules together: modifiers, counts, what a new set keeps, and random streams that other links do not disturb."""

from __future__ import annotations

import pytest

from raftmon.monitor.dry_run.samples import craft
from raftmon.monitor.packets.view import SYN
from raftmon.monitor.rules.language import ruleset_from_items, with_items
from raftmon.monitor.rules.rule import RuleSet, Tallies
from raftmon.monitor.rules.verdict import ACCEPT
from tests.monitor.rules.chains import MS, NAMES, PACKET, THERE, chain_with, delays_ms, engine_with, pattern

DROPPED = {"hit_links": ["n1->n2"], "mechanisms": ["loss"]}


def test_links_without_rules_have_no_chain() -> None:
    engine = engine_with("n1->n2 drop")
    assert engine.chain(0) is not None
    assert engine.chain(1) is None
    assert engine.chain(2) is None


def test_a_packet_that_no_rule_wants_gets_the_shared_accept() -> None:
    assert chain_with("port 1 drop", "size > 5000 delay 5ms")(PACKET, 5) is ACCEPT


def test_first_terminal_rule_decides() -> None:
    assert chain_with("port 2380 accept", "drop")(PACKET, 0).copies
    verdict = chain_with("keep: port 1 accept", "cut: drop", "late: accept")(PACKET, 0)
    assert (verdict.copies, verdict.rule, verdict.comment) == ((), "cut", "drop")


def test_accept_keeps_what_rules_before_it_decided_and_stops_those_behind() -> None:
    verdict = chain_with("a: delay 5ms", "b: tcp accept", "c: delay 7ms")(PACKET, 0)
    assert delays_ms(verdict) == [5]
    assert verdict.rule == "a+b"


def test_all_accept_disables_no_later_rule() -> None:
    assert delays_ms(chain_with("queue: all accept", "fault: delay 7ms")(PACKET, 0)) == [7]


def test_delays_add_up_and_the_verdict_says_so() -> None:
    verdict = chain_with("slow: delay 5ms", "more: delay 7ms")(PACKET, 0)
    assert delays_ms(verdict) == [12]
    assert (verdict.rule, verdict.comment) == ("slow+more", "delay 5.000 ms, delay 7.000 ms")


@pytest.mark.parametrize(
    ("modifiers", "expected"),
    [
        ("every 3", "..x..x..x."),
        ("count 2", "xx........"),
        ("every 2 count 2", ".x.x......"),
        ("after 3ms", "...xxxxxxx"),
        ("for 3ms", "xxx......."),
        ("after 2ms for 3ms", "..xxx....."),
        ("after 2ms count 2", "..xx......"),
        ("0%", ".........."),
        ("100%", "xxxxxxxxxx"),
    ],
)
def test_modifier(modifiers: str, expected: str) -> None:
    assert pattern(chain_with(f"drop {modifiers}"), 10) == expected


def test_probability_is_met_in_the_long_run() -> None:
    lost = pattern(chain_with("drop 25%"), 4000).count("x")
    assert 900 < lost < 1100


def test_counts_run_over_all_links_of_a_rule() -> None:
    engine = engine_with("drop count 3")
    verdicts = [engine.chain(n % 2)(PACKET, n) for n in range(5)]  # type: ignore[misc]
    assert [bool(verdict.copies) for verdict in verdicts] == [False, False, False, True, True]


def test_stats_tell_matching_packets_from_hits() -> None:
    engine = engine_with("a: port 2380 drop every 2", "b: port 1 drop")
    pattern(engine.chain(0), 5)  # type: ignore[arg-type]
    assert engine.stats() == {
        "a": {"packets": 5, "hits": 2, "bytes": 2 * len(PACKET), "errors": 0},
        "b": {"packets": 0, "hits": 0, "bytes": 0, "errors": 0},
    }


def test_a_rule_that_stays_goes_on_where_it_was() -> None:
    engine = engine_with("cut: drop count 3 for 100ms", "slow: port 1 delay 1ms")
    pattern(engine.chain(0), 2)  # type: ignore[arg-type]
    engine.load(ruleset_from_items(["port 2 drop", "cut: drop count 3 for 100ms"], NAMES), 50 * MS)
    assert pattern(engine.chain(0), 3) == "x.."  # type: ignore[arg-type]
    assert engine.stats()["cut"]["hits"] == 3
    engine.load(ruleset_from_items(["cut: drop count 4 for 100ms"], NAMES), 60 * MS)
    assert engine.stats()["cut"]["hits"] == 3
    assert engine.chain(0)(PACKET, 159 * MS).copies == ()  # type: ignore[misc]


def test_counts_go_on_when_a_rule_changes_and_its_limit_starts_anew() -> None:
    engine = engine_with("cut: drop count 3")
    assert pattern(engine.chain(0), 5) == "xxx.."  # type: ignore[arg-type]
    engine.load(ruleset_from_items(["cut: drop count 2"], NAMES), 60 * MS)
    assert pattern(engine.chain(0), 4) == "xx.."  # type: ignore[arg-type]
    assert engine.stats() == {"cut": {"packets": 9, "hits": 5, "bytes": 5 * len(PACKET), "errors": 0}}


def test_a_removed_rule_keeps_its_counts_and_goes_on_from_them_when_it_comes_back() -> None:
    engine = engine_with("cut: drop count 2", "idle: port 1 drop")
    pattern(engine.chain(0), 3)  # type: ignore[arg-type]
    cut = {"packets": 3, "hits": 2, "bytes": 2 * len(PACKET), "errors": 0}
    idle = {"packets": 0, "hits": 0, "bytes": 0, "errors": 0}
    engine.load(RuleSet((), NAMES), 10 * MS)
    assert engine.stats() == {"cut": {**cut, "removed": True}, "idle": {**idle, "removed": True}}
    engine.load(ruleset_from_items(["cut: drop count 2"], NAMES), 20 * MS)
    assert pattern(engine.chain(0), 1) == "x"  # type: ignore[arg-type]
    cut = {"packets": 4, "hits": 3, "bytes": 3 * len(PACKET), "errors": 0}
    assert engine.stats() == {"cut": cut, "idle": {**idle, "removed": True}}


def test_the_latest_removed_rules_are_remembered_and_the_others_counted() -> None:
    tallies = Tallies(most_removed=2)
    for name in "abcd":
        tallies.load(ruleset_from_items([f"{name}: drop"], NAMES), 0)
    assert list(tallies.stats()) == ["b", "c", "d"]
    assert tallies.forgotten == 1


def test_a_bucket_survives_a_change_of_other_rules() -> None:
    line = "slow: rate 8kbit burst 140"
    engine = engine_with(line)
    assert delays_ms(engine.chain(0)(PACKET, 1 * MS), 1 * MS) == [0]  # type: ignore[misc]
    engine.load(ruleset_from_items([line, "port 1 drop"], NAMES), 2 * MS)
    assert delays_ms(engine.chain(0)(PACKET, 2 * MS), 2 * MS)[0] == pytest.approx(139)  # type: ignore[misc]


def test_the_random_stream_of_a_link_does_not_depend_on_rules_of_other_links() -> None:
    alone = engine_with("n1->n2 drop 50%")
    crowded = engine_with("n1->n2 drop 50%", "n2->n1 drop 30%", "n1->n3 loss 20%")
    ours = []
    for n in range(200):
        crowded.chain(1)(PACKET, n)  # type: ignore[misc]
        ours.append(bool(crowded.chain(0)(PACKET, n).copies))  # type: ignore[misc]
    assert ours == [bool(alone.chain(0)(PACKET, n).copies) for n in range(200)]  # type: ignore[misc]


def test_the_same_seed_gives_the_same_run_and_links_differ() -> None:
    one, two = engine_with("drop 50%"), engine_with("drop 50%")
    first = pattern(one.chain(0), 100)  # type: ignore[arg-type]
    assert first == pattern(two.chain(0), 100)  # type: ignore[arg-type]
    assert first != pattern(two.chain(1), 100)  # type: ignore[arg-type]


def test_the_times_in_which_rules_acted_are_remembered() -> None:
    engine = engine_with(
        "cut: n1->n2 drop after 10ms for 20ms", "some: n1->n2 drop 99%", "idle: port 1 drop", "drop count 1"
    )
    for at_ms in (1, 15, 16, 50):
        engine.chain(0)(PACKET, at_ms * MS)  # type: ignore[misc]
    some = {"name": "some", "rule": "n1->n2 drop 99%", "start_ns": 0, "stop_ns": None, "links": []}
    cut = {"name": "cut", "rule": "n1->n2 drop after 10ms for 20ms", "hits": 2, "links": ["n1->n2"]}
    first, second = engine.windows(50 * MS)
    assert {key: first[key] for key in some} == some
    assert second == {**cut, **DROPPED, "start_ns": 10 * MS, "stop_ns": 30 * MS}
    engine.load(ruleset_from_items(["some: n1->n2 drop"], NAMES), 60 * MS)  # another rule of that name
    engine.chain(0)(PACKET, 70 * MS)  # type: ignore[misc]
    engine.load(RuleSet((), NAMES), 80 * MS)
    times = [(one["name"], one["start_ns"] // MS, one["stop_ns"] // MS) for one in engine.windows(90 * MS)]
    assert times == [("some", 0, 60), ("cut", 10, 30), ("some", 60, 80)]


def test_a_rule_that_leaves_before_its_time_was_over_ends_then() -> None:
    engine = engine_with("cut: drop for 500ms")
    pattern(engine.chain(0), 1)  # type: ignore[arg-type]
    assert [one["stop_ns"] for one in engine.windows(100 * MS)] == [None]
    engine.load(RuleSet((), NAMES), 200 * MS)
    assert [one["stop_ns"] for one in engine.windows(900 * MS)] == [200 * MS]


def test_a_window_on_the_faults_clock_opens_when_the_workload_is_so_old() -> None:
    engine = engine_with("cut: n1->n2 drop @3ms..6ms")
    chain = engine.chain(0)
    assert chain is not None
    assert pattern(chain, 10) == ".........."
    engine.clock.zero_ns = 1 * MS
    assert pattern(chain, 10) == "....xxx..."
    (window,) = engine.windows(20 * MS)
    assert (window["start_ns"], window["stop_ns"], window["hits"]) == (4 * MS, 7 * MS, 3)


def test_a_counted_rule_is_remembered_by_its_first_and_last_hit() -> None:
    engine = engine_with("two: drop count 2", "idle: port 1 drop count 1", "timed: delay 1ms")
    for at_ms in (5, 7, 9):
        engine.chain(0)(PACKET, at_ms * MS)  # type: ignore[misc]
    spans = [{"name": "two", "rule": "* drop count 2", "first_ns": 5 * MS, "last_ns": 7 * MS, "hits": 2, **DROPPED}]
    spans[0] |= {"start_ns": 0, "stop_ns": 7 * MS}
    assert engine.list_hit_spans() == spans

    engine.load(RuleSet((), NAMES), 10 * MS)
    assert engine.list_hit_spans() == spans


def test_a_later_rule_knows_the_age_of_each_connection():
    engine = engine_with("udp drop")
    engine.watch_connections(0)
    engine.note_syn(0, craft(THERE, flags=SYN), 8 * MS)
    assert not engine.asks_ages

    engine.load(with_items(engine.ruleset, ["age > 5ms drop"]), 9 * MS)

    assert engine.asks_ages
    assert engine.chain(0)(PACKET, 13 * MS).copies
    assert not engine.chain(0)(PACKET, 14 * MS).copies
    assert not engine.chain(0)(craft(THERE, ports=(40001, 2380)), 14 * MS).copies


def test_a_handshake_names_the_dialler_although_the_rule_does_not_match_it():
    chain = chain_with("payload > 0 and dialled by n1 drop")
    chain(craft(THERE, ports=(1, 2), flags=SYN), 0)

    assert not chain(craft(THERE, ports=(1, 2), payload=b"x"), 1).copies
    assert chain(craft(THERE, ports=(1, 3), payload=b"x"), 1).copies


def test_a_link_loses_its_chain_when_its_last_delayed_packet_has_left():
    engine = engine_with("slow: n1->n2 delay 5ms", "n2->n1 drop")
    engine.chain(0)(PACKET, 0)
    engine.load(engine.ruleset.without("slow"), MS)

    assert [engine.settle(ms * MS) for ms in (4, 5, 6)] == [False, True, False]
    assert engine.chain(0) is None


def test_a_rewrite_that_fits_no_packet_is_an_error_and_the_packet_passes():
    engine = engine_with(f'grow: rewrite "x" to "{"y" * 700}"')

    assert engine.chain(0)(PACKET, 0) is ACCEPT
    assert engine.stats()["grow"]["errors"] == 1


def test_reject_answers_both_ends():
    verdict = chain_with("reject")(PACKET, 0)

    assert (verdict.copies, len(verdict.inject)) == ((), 2)
