"""Whatever format a correct server's responses have, a client with the advised file draws no wrong conclusion."""

import itertools
import json
import random
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE
from raftmon.adapters.described.client import ClientProtocol, DescribedCasClient
from raftmon.adapters.described.description import Description
from raftmon.adapters.described.survey import Survey
from raftmon.adapters.described.transports import ServerResponse
from raftmon.adapters.file_check import LogView
from raftmon.setup.util.marked_values import mark_value
from tests.adapters.described.test_client import NODES
from tests.adapters.described.test_survey import REQUIRED

pytestmark = pytest.mark.slow

CHOICES = {
    # The fields of a served request, and those of a refusal.
    "outcome": [
        ({}, {"redirect": {"leader": "ADDRESS"}}),
        ({}, {"leaderId": "NUMBER"}),
        ({"moved": False, "leader": 0}, {"leader": "NUMBER", "moved": True}),
        ({"status": "OK"}, {"status": "MOVED"}),
        ({"code": 1}, {"code": 12}),
        ({"ok": True}, {"ok": False}),
        ({"error": ""}, {"error": "try ADDRESS"}),
        ({"error": ""}, {"error": "not leader"}),
    ],
    # The fields of a value, and those of a missing key.
    "read": [
        ({"value": "VALUE"}, {"value": ""}),
        ({"value": "VALUE"}, {"value": None}),
        ({"value": "VALUE", "found": True}, {"value": "", "found": False}),
        ({"kvs": ["VALUE"], "count": 1}, {"kvs": [], "count": 0}),
        ({"value": "VALUE"}, {}),
    ],
    "cas": [({"swapped": True}, {"swapped": False}), ({"changed": 1}, {"changed": 0}), ({}, {"conflict": True})],
    "refusal_has_all_fields": [True, False],
    "refusal_status": [200, 200, 503],
    "counter": ["", "index", "term"],
    "is_sorted": [True, False],
}
PROTOBUF = {name: options[0] for name, options in CHOICES.items()}


class Store:
    """A correct cluster whose followers refuse every request, in the given format."""

    def __init__(self, **form):
        self.form = SimpleNamespace(**form)
        self.leader = NODES[0]
        self.term = 1
        self.values = {PROBE_KEY: mark_value(PROBE_KEY, PROBE_VALUE)}
        self.indexes = itertools.count(5)

    def respond(self, operation, words):
        form = self.form
        key = words["key"]
        positive, negative = {"put": ({}, {}), "get": form.read, "cas": form.cas}[operation]
        served, refused = form.outcome
        status = 200
        if words["node"] != self.leader:
            status = form.refusal_status
            fields = refused | (negative if form.refusal_has_all_fields else {})
        elif operation == "get":
            fields = served | (positive if key in self.values else negative)
        elif operation == "put" or self.values.get(key) == words["expected"]:
            self.values[key] = words["value"]
            fields = served | positive
        else:
            fields = served | negative

        if form.counter:
            fields[form.counter] = self.term if form.counter == "term" else next(self.indexes)
        text = json.dumps(fields, sort_keys=form.is_sorted).replace("VALUE", self.values.get(key, ""))
        text = text.replace("ADDRESS", f"{self.leader.address}:7000").replace('"NUMBER"', self.leader.name[1])
        return ServerResponse(status == 200, f"{status} {text}")


def connect(protocol, node):
    client = DescribedCasClient(protocol, node, {node: {"node": node}}, 30.0)
    client.stay_at_node()
    return client


def check(tmp_path, store, lines):
    """Return the report on a file with these lines, and the protocol as the file states it."""
    text = REQUIRED + 'cas = "true {key} {expected} {value}"\n' + "\n".join(lines)
    description = Description(tmp_path / "mine.toml", text)
    requests = {
        operation: SimpleNamespace(send=lambda words, *_, operation=operation: store.respond(operation, words))
        for operation in ("put", "get", "cas")
    }
    protocol = ClientProtocol(requests, description.patterns, "only_leader_answers" in description.values)
    store.values = {PROBE_KEY: store.values[PROBE_KEY]}
    now = SimpleNamespace(seconds=0)
    survey = Survey(protocol, description.values, lambda node: connect(protocol, node), LogView, lambda: now.seconds)
    for now.seconds in range(0, 50, 10):
        report = survey.run_round(NODES, are_ready=True)
        if report.mistake or report.is_settled:
            break
    return report, protocol


def follow_advice(tmp_path, store):
    """Add the advised lines until there are no more. Return the last result of ``check``."""
    lines = {}
    for _ in range(5):
        report, protocol = check(tmp_path, store, lines.values())
        advised = re.findall("`(.*?)`", report.mistake or report.warning)
        if not advised:
            return report, protocol
        lines |= {line.split()[0]: line for line in advised}
    pytest.fail(f"the advice does not end: {lines}")


def assert_read_rightly(store, protocol):
    """Use the cluster after a failover. The old leader may have appended what it refuses."""
    deposed = connect(protocol, store.leader)
    store.leader = NODES[1]
    store.term += 9
    leader = connect(protocol, store.leader)

    assert leader.read("k") is None
    leader.write("k", 1)
    leader.cas("k", 1, 2)
    with pytest.raises(Definite):
        leader.cas("k", 1, 3)
    assert leader.read("k") == 2

    with pytest.raises(Definite):
        deposed.read("k")
    with pytest.raises(Indefinite):
        deposed.write("k", 4)
    with pytest.raises(Indefinite):
        deposed.cas("k", 2, 5)


@pytest.mark.parametrize("seed", range(60))
def test_the_advised_file_reads_a_generated_format_rightly(tmp_path, seed):
    rng = random.Random(seed)
    store = Store(**{name: rng.choice(options) for name, options in CHOICES.items()})

    report, protocol = follow_advice(tmp_path, store)

    assert not report.mistake, store.form
    if store.form.read[1] == store.form.cas[0]:  # any pattern for a missing key would turn a cas into a refusal
        assert "set missing to a pattern" in report.warning
    else:
        assert not report.warning, store.form
        assert_read_rightly(store, protocol)


BROAD = ["only_leader_answers = true", 'missing = \'"value": ""\'', "mismatch = '\"swapped\": false'"]


def test_failed_outranks_patterns_that_also_match_a_refusal(tmp_path):
    store = Store(**PROTOBUF)
    report, protocol = check(tmp_path, store, [*BROAD, "failed = 'redirect'"])

    assert (report.mistake, report.warning) == ("", "")
    assert connect(protocol, NODES[2]).read(PROBE_KEY) is None
    assert_read_rightly(store, replace(protocol, outranked=report.outranked))


@pytest.mark.parametrize(("lines", "field"), [(BROAD, "warning"), (BROAD[1:], "mistake")])
def test_a_refusal_that_reads_as_a_missing_key_is_quoted_with_both_causes(tmp_path, lines, field):
    report, _ = check(tmp_path, Store(**PROTOBUF | {"refusal_status": 503}), lines)

    assert '503 {"redirect"' in getattr(report, field)
    assert "missing must not match it. Otherwise the server has lost" in getattr(report, field)


def test_nothing_is_advised_if_a_refusal_equals_a_missing_key(tmp_path):
    store = Store(**PROTOBUF)
    respond = store.respond
    store.respond = lambda operation, words: (
        ServerResponse(True, '200 {"value": ""}')
        if operation == "get" and words["node"] != store.leader
        else respond(operation, words)
    )

    report, protocol = follow_advice(tmp_path, store)

    assert "no pattern for missing is safe" in report.warning
    with pytest.raises(Definite):
        connect(protocol, NODES[2]).read(PROBE_KEY)


def test_a_forgotten_mismatch_is_quoted_and_advised(tmp_path):
    report, _ = check(tmp_path, Store(**PROTOBUF), ["not_leader = 'redirect'"])

    assert "Either mismatch does not match its response, or the server does not compare" in report.mistake
    assert '200 {"swapped": false}' in report.mistake
    assert f"add `{BROAD[2]}`" in report.mistake


def test_a_cas_that_always_reports_success_is_left_to_the_tests_with_its_response(tmp_path):
    report, protocol = follow_advice(tmp_path, Store(**PROTOBUF | {"cas": ({}, {})}))
    client = connect(protocol, NODES[0])
    client.cas(PROBE_KEY, 7, 8)

    assert not report.mistake
    assert re.fullmatch(
        "n1 answered cas with '200 {}': either the server .* mismatch must match this", client.file_doubt
    )
