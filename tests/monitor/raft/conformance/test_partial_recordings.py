"""A correct cluster is not accused of what its recording lacks: names, links, forged and rewritten messages.

``data/`` has captures of etcd 3.5.30 whose members were all restarted and then read from, with and without a learner.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from raftmon.driver.analysis.verdict.invariants import new_violations
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.checks import MessageChecks, describe_coverage
from raftmon.monitor.raft.codecs.table import variants_of
from raftmon.monitor.raft.conformance import tampering
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.treatment import parse_treatment
from raftmon.monitor.recorder.message_sink import MessageRecord, decode_capture
from tests.monitor.raft.conformance.raft_model import NAMES, Model
from tests.monitor.raft.conformance.test_checker import FORGED, broken
from tests.monitor.raft.wire import DATA

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("name", ["etcd-restart", "etcd-restart-learner"])
def test_an_etcd_whose_names_come_after_its_election_breaks_no_rule(name: str, tmp_path: Path) -> None:
    summary = decode_capture(Path(__file__).with_name("data") / f"{name}.pcap.gz", tmp_path / "messages.sqlite")
    assert summary["violations"] == 0
    assert summary["conformance"]["rules"]["read_index"]["checked"] == 80


@pytest.mark.slow
def test_a_kafka_node_is_the_same_as_broker_and_as_controller(tmp_path: Path) -> None:
    summary = decode_capture(DATA / "kafka-4.1.1.pcap.gz", tmp_path / "messages.sqlite")
    assert summary["violations"] == 0
    assert summary["invariants"]["named_leader"]["checked"] > 0


@pytest.mark.parametrize("name", ["etcd-3.5.30", "etcd-3.7.4", "hashicorp-raft-1.8.0", "dqlite-1.11.5", "nats-2.15.1"])
def test_a_capture_on_one_host_breaks_no_rule(name: str) -> None:
    decoder = Decoder({f"10.{net}.{at}.2": f"n{at}" for at in (1, 2, 3) for net in (77, 78)})
    packets = read_capture(DATA / f"{name}.pcap.gz")
    messages = [sent for packet in packets for sent in decoder.packet(packet.number, packet.time_ns, packet.data)]
    for host in NAMES:
        visible = [sent for sent in messages if host in (sent.source, sent.target)]
        assert visible
        assert broken(*visible) == []


@pytest.mark.slow
def test_random_runs_of_a_correct_raft_break_no_rule_as_one_host_sees_them() -> None:
    for seed in range(60):
        messages = list(Model(Random(seed)).run(800))
        assert broken(*(sent for sent in messages if "n1" in (sent.source, sent.target))) == [], seed


@pytest.mark.parametrize(("name", "first", "count"), [("etcd-3.6.17", 1408, 30), ("hashicorp-raft-1.8.0", 236, 2)])
def test_a_violation_is_withdrawn_when_a_lost_packet_is_noticed(
    name: str, first: int, count: int, tmp_path: Path
) -> None:
    packets = list(read_capture(DATA / f"{name}.pcap.gz"))
    del packets[first : first + count]  # they have the acknowledgements of an entry
    record = MessageRecord(tmp_path / "messages.sqlite", live=False)
    for packet in packets:
        record.packet(packet.number, packet.time_ns, packet.data, None, None)
    assert record.checks.conformance.violations[0].invariant == "commit_majority"

    assert record.finish()["violations"] == 0
    assert new_violations(tmp_path)() == []


def feed_violation(checks: MessageChecks, rule: str) -> list[str]:
    return [violation.invariant for sent in FORGED[rule] for violation in checks.feed(sent, None, None)[1]]


@pytest.mark.parametrize(
    ("rule", "intervention", "is_exempt"),
    [
        ("commit_majority", (0, tampering.FORGED, "MsgAppResp"), True),
        ("commit_majority", (1, tampering.FORGED, "MsgAppResp"), False),  # after the violation
        ("commit_majority", (0, tampering.FORGED, "MsgTimeoutNow"), False),
        ("commit_majority", (0, tampering.REDELIVERED, "MsgAppResp"), False),
        ("commit_own_term", (0, tampering.REDELIVERED, "MsgAppResp"), True),
        ("leader_majority", (0, tampering.FORGED, "MsgVoteResp"), True),
        ("vote_asked", (0, tampering.FORGED, "MsgVote"), True),
        ("term_remembered", (0, tampering.FORGED, "MsgVote"), False),
    ],
)
def test_an_intervention_excuses_only_what_it_explains(
    rule: str, intervention: tuple[int, str, str], is_exempt: bool
) -> None:
    checks = MessageChecks(variants=variants_of())
    checks.conformance.tampering.logged = lambda: [tampering.Intervention(*intervention)]
    assert feed_violation(checks, rule) == ([] if is_exempt else [rule])
    clauses = describe_coverage(checks.summary())
    assert any(clause.startswith(f"{rule} was not checked after a Msg") for clause in clauses) == is_exempt


@pytest.mark.parametrize(
    ("comment", "rules"),
    [
        ("rewrite 90 B to 90 B", []),
        ("delay 1.000 ms, corrupt 1 bit", []),
        ("rewrite MsgVote term 6 index 10", []),
        ("rewrite MsgAppResp term 6 index 10", ["vote_log"]),
        ("delay 1.000 ms", ["vote_log"]),
    ],
)
def test_a_voter_is_not_blamed_for_a_rewritten_request(comment: str, rules: list[str]) -> None:
    checks = MessageChecks(variants=variants_of())
    checks.conformance.tampering.add_rewrites(parse_treatment(comment), 0)
    assert feed_violation(checks, "vote_log") == rules


@pytest.mark.servers
def test_a_run_does_not_blame_a_node_that_grants_a_forged_request(tmp_path: Path) -> None:
    rule = "n1,n2->n3 forge MsgVote term 500 index 9999 log_term 499 @1s.."
    options = ["--system", "pysyncobj", "--fault", "none", "--duration", "5", "--rate", "10", "--rule", rule]
    command = [sys.executable, "-m", "raftmon", "run", *options, "--store", str(tmp_path), "--json"]
    output = subprocess.run(command, capture_output=True, check=False, timeout=300).stdout

    result = json.loads(output)["checkers"]["invariants"]
    assert result["valid"] == "valid"
    assert "vote_asked was not checked after a MsgVote was forged; " in result["sentence"]
    assert "; not exercised: " in result["sentence"]
    assert "transfer" in result["details"]["never_at_stake"]

    decoded = decode_capture(tmp_path / "latest" / "packets.pcapng", tmp_path / "decoded.sqlite")
    assert decoded["conformance"]["excused"] == {"vote_asked": "a MsgVote was forged"}
