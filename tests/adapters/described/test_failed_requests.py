"""The check of a TOML file learns nothing from a request that fails for a moment, whichever request that is."""

import json
import random
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.described.client import ClientProtocol
from raftmon.adapters.described.description import Description
from raftmon.adapters.described.survey import Survey
from raftmon.adapters.described.transports import ServerResponse
from raftmon.adapters.file_check import LogView
from tests.adapters.described.test_advice import connect
from tests.adapters.described.test_client import NODES
from tests.adapters.described.test_forwarding import BY_FLAGS, Forwarders
from tests.adapters.described.test_survey import REQUIRED

pytestmark = pytest.mark.slow


class FlakyForwarders(Forwarders):
    """Reports ``failure`` for the requests that ``fails`` selects, by node, operation and their number on that node.

    Every second of those writes takes effect all the same. ``logged`` are the keys of the log's entries.
    """

    def __init__(self, statuses, failure, fails):
        super().__init__(*statuses)
        self.failure = failure
        self.fails = fails
        self.counts = dict.fromkeys(NODES, 0)
        self.logged = set()

    def respond(self, operation, words):
        self.counts[words["node"]] += 1
        number = self.counts[words["node"]]
        has_failed = self.fails(words["node"], operation, number)
        if not has_failed or number % 2 == 0:
            response = super().respond(operation, words)
            self.logged.update([words["key"]] * (operation != "get"))
        if not has_failed:
            return response
        fields = {"put": {}, "get": {"found": False, "value": ""}, "cas": {"swapped": False, "old": ""}}[operation]
        return ServerResponse(True, f"200 {json.dumps({'status': self.failure, **fields})}")


def check(tmp_path, servers, lines):
    """Return the report on a file with these lines, and the protocol that its clients get."""
    text = REQUIRED + 'cas = "true {key} {expected} {value}"\n' + "\n".join(lines)
    description = Description(tmp_path / "mine.toml", text)
    requests = {
        operation: SimpleNamespace(send=lambda words, *_, operation=operation: servers.respond(operation, words))
        for operation in ("put", "get", "cas")
    }
    protocol = ClientProtocol(requests, description.patterns, "only_leader_answers" in description.values)
    servers.logged.clear()
    servers.values = dict([next(iter(servers.values.items()))])
    now = SimpleNamespace(seconds=0)
    view = LogView(servers.logged, [node.name for node in NODES])
    survey = Survey(
        protocol, description.values, lambda node: connect(protocol, node), lambda: view, lambda: now.seconds
    )
    for now.seconds in range(12):
        report = survey.run_round(NODES, are_ready=True)
        if report.mistake or report.is_settled:
            break
    learned = {name: getattr(report, name) for name in ("other_status", "outranked", "unseen_status")}
    return report, replace(protocol, **learned)


def assert_failures_decide_nothing(servers, protocol):
    client = connect(protocol, NODES[1])
    servers.fails = lambda *_: False
    client.write("k", 1)
    client.cas("k", 1, 2)

    servers.fails = lambda *_: True
    with pytest.raises(Definite):
        client.read("k")
    with pytest.raises(Indefinite):
        client.write("k", 3)
    with pytest.raises(Indefinite):
        client.cas("k", 2, 4)


def fail_at_random(seed, share):
    """Return a ``fails`` that does not depend on the order in which the threads of the nodes run."""
    return lambda node, _operation, number: random.Random(f"{seed} {node.name} {number}").random() < share


WORDS = ("OK", "KEY_NOT_FOUND", "DIFFERS")
FITTING = {
    "by its statuses": (WORDS, "UNAVAILABLE", ["mismatch = 'DIFFERS'"]),
    "by fields that failures have too": (WORDS, "UNAVAILABLE", BY_FLAGS),
    "with numbers": ((0, 5, 6), 14, BY_FLAGS),
}


@pytest.mark.parametrize("form", FITTING)
def test_no_single_failure_is_learned_or_stops_the_run(tmp_path, form):
    statuses, failure, lines = FITTING[form]
    for failing in range(1, 16):  # each request of the first round
        servers = FlakyForwarders(statuses, failure, lambda _node, _operation, number, at=failing: number == at)
        report, protocol = check(tmp_path, servers, lines)
        assert (report.mistake, report.warning, report.is_settled) == ("", "", True), failing
        assert_failures_decide_nothing(servers, protocol)


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("form", FITTING)
def test_frequent_failures_are_not_learned_and_do_not_stop_the_run(tmp_path, form, seed):
    statuses, failure, lines = FITTING[form]
    servers = FlakyForwarders(statuses, failure, fail_at_random(seed, 0.2))
    report, protocol = check(tmp_path, servers, lines)
    assert (report.mistake, report.warning) == ("", "")
    assert_failures_decide_nothing(servers, protocol)


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("statuses", [("OK", "ABSENT", "DIFFERS"), ("OK", "OK", "OK")])
def test_no_advised_pattern_matches_a_failure(tmp_path, statuses, seed):
    servers = FlakyForwarders(statuses, "UNAVAILABLE", fail_at_random(seed, 0.15))
    lines = {}
    for _ in range(4):
        report, protocol = check(tmp_path, servers, lines.values())
        lines |= {line.split()[0]: line for line in re.findall("`(.*?)`", report.mistake or report.warning)}

    assert not report.mistake
    assert "mismatch" in lines
    assert_failures_decide_nothing(servers, protocol)
