"""The check of a TOML file names the line that it lacks, and leaves the faults of a server to the run."""

import itertools
import json
import re
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest

from raftmon.adapters.base import Indefinite
from raftmon.adapters.clients.leader_search import PROBE_KEY
from raftmon.adapters.described.client import ClientProtocol
from raftmon.adapters.described.description import Description
from raftmon.adapters.described.survey import Survey
from raftmon.adapters.described.transports import ServerResponse
from raftmon.adapters.file_check import LogView
from raftmon.setup.util.marked_values import mark_value

pytestmark = pytest.mark.extended

NODES = [SimpleNamespace(name=name) for name in ("n1", "n2", "n3")]
REQUIRED = 'node = "true"\nput = "true {key} {value}"\nget = "true {key}"\n'
NO_KEY = "404 no such key"


class Servers:
    """n1 leads. The texts are templates of responses, and None is no response. By default, followers forward reads."""

    def __init__(self, stored, refused, found="200 VALUE", absent=NO_KEY, **more):
        self.texts = {"stored": stored, "refused": refused, "found": found, "absent": absent, **more}
        self.store = {PROBE_KEY}
        self.index = itertools.count(7)

    def respond(self, node, operation, key, _number=0):
        if operation == "put" and key in self.store and "updated" in self.texts:
            name = "updated"
        elif operation == "put":
            name = "stored" if node == "n1" else "refused"
            if node == "n1" or self.texts.get("forwards"):
                self.store.add(key)
        elif operation == "cas":
            name = "cas"
        else:
            name = "found" if key in self.store else "absent"
            name = "unserved" if node != "n1" and "unserved" in self.texts else name

        text = self.texts[name]
        if text is None:
            raise Indefinite("timed out")
        text = text.replace("VALUE", mark_value(key, 0)).replace("INDEX", str(next(self.index)))
        return ServerResponse(text[0] == "2", text.replace("NODE", node).replace("ID", node[1]).replace("KEY", key))


def check(tmp_path, servers, lines=(), *, are_ready=True, log="readable", rounds=12, round_s=1, writes_s=0):
    """Return the report after the rounds. A cluster that is ready gets no more than it needs.

    The last reads of a round come ``writes_s`` after its writes.
    """
    description = Description(tmp_path / "mine.toml", REQUIRED + "\n".join(lines))
    only_leader_answers = description.values.get("only_leader_answers", False)
    protocol = ClientProtocol({}, description.patterns, only_leader_answers)
    views = {"readable": LogView(servers.store, ("n1", "n2", "n3")), "unreadable": LogView()}
    view = views[log] if isinstance(log, str) else log
    now = SimpleNamespace(seconds=0)

    def send(node, operation, key, number):
        if key.endswith("none"):
            now.seconds = round_number * round_s + writes_s
        return servers.respond(node.name, operation, key, number)

    def connect(node):
        return SimpleNamespace(send_directly=partial(send, node), close=list)

    survey = Survey(protocol, description.values, connect, lambda: view, lambda: now.seconds)
    for round_number in range(rounds):
        now.seconds = round_number * round_s
        report = survey.run_round(NODES, are_ready=are_ready)
        if report.mistake or (are_ready and report.is_settled):
            break
    return report


def list_lines(text):
    return [lines[0] for advice in text.splitlines() if (lines := re.findall("`(.*?)`", advice))]


def with_status(code, **fields):
    return f"200 {json.dumps({'RespStatus': code, **fields})}"


def make_numeric_server():
    found, absent = with_status(1, KeyFound=True, Value="VALUE"), with_status(1, KeyFound=False, Value="")
    return Servers(with_status(1), with_status(2), found, absent, unserved=with_status(2, KeyFound=False, Value=""))


REFUSALS = {
    "a numeric status": make_numeric_server,
    "a word": lambda: Servers("200 done", "200 try 10.77.1.2"),
    "a hint beside an index": lambda: Servers('200 {"index": INDEX, "to": ""}', '200 {"index": 0, "to": "other"}'),
    "another success status": lambda: Servers("200 ", "202 "),
    "a quote": lambda: Servers("200 I'm in charge", "200 I'm in charge (no)"),
}


@pytest.mark.parametrize("log", ["readable", "unreadable"])
@pytest.mark.parametrize("are_ready", [True, False])
@pytest.mark.parametrize("form", REFUSALS)
def test_a_refusal_that_counts_as_acknowledged_is_named_with_lines_that_work(tmp_path, form, are_ready, log):
    mistake = check(tmp_path, REFUSALS[form](), are_ready=are_ready, log=log).mistake
    assert "n2 seems to acknowledge writes" in mistake
    assert "put at n1: acknowledged" in mistake

    report = check(tmp_path, REFUSALS[form](), list_lines(mistake))
    assert (report.mistake, report.warning, report.is_settled) == ("", "", True)
    assert [row.meaning for row in report.rows if row.request == "put"] == ["acknowledged", "failed", "failed"]


@pytest.mark.parametrize("round_s", [0.5, 0.9, 1.9])
def test_the_advice_is_complete_if_the_reads_were_refused_a_moment_longer_than_the_writes(tmp_path, round_s):
    refusal = '200 {"code": 2}'
    servers = Servers('200 {"value": "VALUE"}', refusal, unserved=refusal)
    lines = list_lines(check(tmp_path, servers, round_s=round_s, writes_s=0.3).mistake)
    assert [line.split()[0] for line in lines] == ["only_leader_answers", "failed"]


@pytest.mark.parametrize("refusal", ['200 {"success": false, "leader": null}', '200 {"error": "x"}', '200 {"code": 2}'])
def test_no_advice_turns_an_unknown_outcome_into_a_certain_one(tmp_path, refusal):
    lines = list_lines(check(tmp_path, Servers("200 ok", refusal, unserved=refusal), are_ready=False).mistake)
    patterns = Description(tmp_path / "mine.toml", REQUIRED + "\n".join(lines)).patterns

    assert lines[0] == "only_leader_answers = true"
    for response in (refusal, '200 {"success": false, "index": 7}'):
        assert [name for name, pattern in patterns.items() if pattern.search(response)] == ["failed"]


@pytest.mark.parametrize("form", ['200 {"success": false, "why": "%s"}', "500 %s"])
def test_the_advice_for_missing_keys_matches_no_other_failure(tmp_path, form):
    lines = list_lines(check(tmp_path, Servers("200 ok", "503 not leader", absent=form % "absent")).warning)
    missing = Description(tmp_path / "mine.toml", REQUIRED + "\n".join(lines)).patterns["missing"]
    assert missing.search(form % "absent")
    assert not missing.search(form % "timeout")


def test_a_cluster_that_stops_committing_is_no_mistake_of_the_file(tmp_path):
    servers = Servers("200 ok", "200 ok", forwards=True)
    respond = servers.respond
    failure = ServerResponse(True, '200 {"success": false}')
    servers.respond = lambda *request: respond(*request) if len(servers.store) < 4 else failure
    assert not check(tmp_path, servers, are_ready=False).mistake


def test_the_check_goes_on_while_all_nodes_say_that_they_do_not_lead(tmp_path):
    lines = ["not_leader = ': 2'"]
    servers = make_numeric_server()
    respond = servers.respond
    requests = itertools.count()
    refusal = ServerResponse(True, with_status(2))
    servers.respond = lambda *request: refusal if next(requests) < 90 else respond(*request)

    report = check(tmp_path, servers, lines)

    assert report.is_settled
    assert report.other_status
    assert report.other_status == check(tmp_path, make_numeric_server(), lines, rounds=1).other_status


def test_the_proposed_patterns_take_no_other_status_for_a_success_or_a_missing_key(tmp_path):
    lines = list_lines(check(tmp_path, make_numeric_server()).mistake)
    patterns = Description(tmp_path / "mine.toml", REQUIRED + "\n".join(lines)).patterns
    for code in (0, 3, 12):
        response = with_status(code, KeyFound=False, Value="")
        assert [name for name, pattern in patterns.items() if pattern.search(response)] == ["failed"]
    assert not patterns["failed"].search(with_status(1))


def test_other_statuses_are_failures_even_if_a_missing_key_has_its_own(tmp_path):
    servers = Servers(with_status("OK"), with_status("MOVED"), with_status("OK", Value="VALUE"), with_status("ABSENT"))
    lines = list_lines(check(tmp_path, servers).mistake)
    patterns = Description(tmp_path / "mine.toml", REQUIRED + "\n".join(lines)).patterns

    assert patterns["failed"].search(with_status("TIMEOUT"))
    rows = check(tmp_path, servers, lines).rows
    assert [row.meaning for row in rows if row.node == "n1"] == ["acknowledged", "a value", "missing"]


@pytest.mark.parametrize(("cas_status", "acknowledged"), [(1, [1]), (5, [1, 5])])
def test_without_failed_only_a_status_that_successes_had_acknowledges(tmp_path, cas_status, acknowledged):
    servers = make_numeric_server()
    servers.texts["cas"] = with_status(cas_status)
    lines = ["not_leader = ': 2'", 'cas = "true {key} {expected} {value}"']
    protocol = ClientProtocol(
        {}, {"failed": re.compile("ERR")}, other_status=check(tmp_path, servers, lines).other_status
    )

    assert [
        code for code in (1, 3, 5) if protocol.is_acknowledgement(ServerResponse(True, with_status(code)))
    ] == acknowledged
    assert not check(tmp_path, servers, [*lines, "failed = ''"]).other_status


UNSUSPECTED = {
    "followers lose writes": lambda: Servers("200 ok", "200 ok"),
    "followers lose writes, with an index": lambda: Servers('200 {"index": INDEX}', '200 {"index": 0}'),
    "followers lose writes, and name themselves": lambda: Servers(*['200 {"id": ID, "at": "NODE"}'] * 2),
    "followers forward": lambda: Servers("200 ok", "200 forwarded", forwards=True),
    "followers refuse": lambda: Servers("200 ok", "503 not leader", unserved="503 not leader"),
    "followers are silent": lambda: Servers("200 ok", None, unserved=None),
}


@pytest.mark.parametrize("log", ["readable", "unreadable"])
@pytest.mark.parametrize("form", UNSUSPECTED)
def test_a_file_that_fits_passes_in_one_round_whatever_the_server_loses(tmp_path, form, log):
    report = check(tmp_path, UNSUSPECTED[form](), log=log, rounds=1)
    assert (report.mistake, report.warning, report.is_settled) == ("", "", True)
    assert not check(tmp_path, UNSUSPECTED[form](), log=log, are_ready=False).mistake


def test_followers_whose_errors_match_no_pattern_need_only_leader_answers(tmp_path):
    servers = Servers("200 ok", "500 oops", unserved="500 oops")
    assert not check(tmp_path, servers, are_ready=False, rounds=5).mistake  # they may be starting
    assert not check(tmp_path, servers, are_ready=False, log=LogView(servers.store, ["n1"])).mistake

    lines = list_lines(check(tmp_path, servers, are_ready=False).mistake)
    assert lines == ["only_leader_answers = true"]
    assert check(tmp_path, servers, lines).is_settled


@pytest.mark.parametrize("log", ["readable", "unreadable"])
def test_a_get_that_matches_no_pattern_anywhere_is_named(tmp_path, log):
    servers = Servers("200 ok", "503 not leader", "200 {}", "200 {}")
    assert "correct the template of get" in check(tmp_path, servers, are_ready=False, log=log).mistake


def test_nothing_is_concluded_while_there_is_no_leader(tmp_path):
    servers = Servers(*[with_status(2)] * 4)
    assert not check(tmp_path, servers, are_ready=False, log=LogView(is_leaderless=True)).mistake


@pytest.mark.parametrize("absent", ['200 {"commit": INDEX, "val": {}}', "200 ", "200 (nil)"])
def test_a_missing_key_that_matches_no_pattern_gets_a_warning_with_a_line_that_works(tmp_path, absent):
    servers = Servers("200 ok", "503 not leader", '200 {"commit": INDEX, "val": {"str": "VALUE"}}', absent)
    report = check(tmp_path, servers)
    assert not report.mistake

    rows = check(tmp_path, servers, list_lines(report.warning)).rows
    assert [row.meaning for row in rows if row.node == "n1"] == ["acknowledged", "a value", "missing"]


def test_the_status_of_an_overwritten_key_acknowledges_too(tmp_path):
    servers = make_numeric_server()
    servers.texts["updated"] = with_status(4)
    other_status = check(tmp_path, servers, ["not_leader = ': 2'"]).other_status
    assert [code for code in (1, 2, 3, 4) if not re.search(other_status, with_status(code))] == [1, 4]


def test_a_follower_that_lags_and_names_the_missing_key_is_no_mistake_of_the_file(tmp_path):
    servers = Servers("200 ok", "503 not leader", absent="404 no KEY", unserved="404 no KEY")
    report = check(tmp_path, servers, rounds=1)
    assert (report.mistake, report.warning, report.is_settled) == ("", "", True)


@pytest.mark.parametrize(
    ("stored", "updated"),
    [('200 {"result": INDEX}', '200 {"result": INDEX}'), ('200 {"result": null}', '200 {"result": "VALUE"}')],
)
def test_a_field_with_an_index_or_a_replaced_value_is_no_status(tmp_path, stored, updated):
    servers = Servers(stored, stored, absent='200 {"result": "no such key"}', updated=updated, forwards=True)
    assert not check(tmp_path, servers).other_status


BUSY_READS = ['200 {"status": "BUSY"}', '200 {"error": "uncommitted"}', "503 try again"]


def refuse_reads(refusal, refuses):
    """Return servers that forward. A read gets ``refusal`` if ``refuses(node, key)``."""
    servers = Servers("200 ok", "200 ok", forwards=True)
    respond = servers.respond

    def respond_or_refuse(node, operation, key, number=0):
        if operation == "get" and refuses(node, key):
            return ServerResponse(refusal[0] == "2", refusal)
        return respond(node, operation, key, number)

    servers.respond = respond_or_refuse
    return servers


@pytest.mark.parametrize("refusal", BUSY_READS)
def test_a_node_that_has_returned_a_value_may_fail_its_other_reads(tmp_path, refusal):
    reads = Counter()

    def refuses(node, _key):
        reads[node] += 1
        return reads[node] != 3

    servers = refuse_reads(refusal, refuses)

    report = check(tmp_path, servers)

    assert (report.mistake, report.is_settled) == ("", True)


@pytest.mark.parametrize("refusal", BUSY_READS)
def test_a_follower_that_fails_every_read_is_a_mistake_unless_the_file_sets_failed(tmp_path, refusal):
    def check_with(*lines):
        return check(tmp_path, refuse_reads(refusal, lambda node, _: node == "n2"), lines).mistake

    assert "the responses of n2 to get do not say that it is not the leader" in check_with()
    assert not check_with("failed = 'BUSY|uncommitted|again'")
