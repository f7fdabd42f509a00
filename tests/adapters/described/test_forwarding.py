"""A healthy cluster whose followers forward refuses nothing, and its later errors are still not taken for answers."""

import json
from dataclasses import replace

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.leader_search import PROBE_KEY, PROBE_VALUE
from raftmon.adapters.described.transports import ServerResponse
from raftmon.setup.util.marked_values import mark_value
from tests.adapters.described.test_advice import check, connect
from tests.adapters.described.test_client import NODES

BY_FLAGS = ["missing = '\"found\": false'", "mismatch = '\"swapped\": false'"]


class Forwarders:
    """Each response has all fields, as in protobuf. While ``error`` is set, it is the status of every response."""

    def __init__(self, ok, absent, mismatch, name="status"):
        self.name = name
        self.statuses = {"ok": ok, "absent": absent, "mismatch": mismatch}
        self.values = {PROBE_KEY: mark_value(PROBE_KEY, PROBE_VALUE)}
        self.error = None

    def respond(self, operation, words):
        key = words["key"]
        old = self.values.get(key, "")
        fields = {"put": {}, "get": {"found": False, "value": ""}, "cas": {"swapped": False, "old": ""}}[operation]
        status = self.statuses["ok"]
        if self.error is not None:
            status = self.error
        elif operation == "get":
            fields = {"found": bool(old), "value": old}
            status = status if old else self.statuses["absent"]
        elif operation == "cas" and old != words["expected"]:
            fields["old"] = old
            status = self.statuses["mismatch"]
        else:
            self.values[key] = words["value"]
            fields = {"swapped": True, "old": old} if operation == "cas" else {}
        return ServerResponse(True, f"200 {json.dumps({self.name: status, **fields})}")


def connect_after_check(tmp_path, servers, lines):
    report, protocol = check(tmp_path, servers, lines)
    assert (report.mistake, report.warning, report.is_settled) == ("", "", True)
    learned = {name: getattr(report, name) for name in ("other_status", "outranked", "unseen_status")}
    return connect(replace(protocol, **learned, doubt_file=tmp_path / "doubt"), NODES[1])


FORMS = {
    "a missing key shows it": ((0, 5, 0), BY_FLAGS),
    "a mismatch shows it": ((0, 0, 6), BY_FLAGS),
    "the patterns name it": (("DONE", "ABSENT", "DIFFERS"), ["missing = 'ABSENT'", "mismatch = 'DIFFERS'"]),
    "a cas returns what it found": ((0, 0, 6), [BY_FLAGS[0], 'mismatch = \'"old": "(?!{expected}")\'']),
    "only its value shows it": (("OK", "OK", "OK", "state"), BY_FLAGS),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_forwarded_error_has_an_unknown_outcome_and_is_quoted(tmp_path, form):
    statuses, lines = FORMS[form]
    servers = Forwarders(*statuses)
    client = connect_after_check(tmp_path, servers, lines)

    assert client.read("k") is None
    client.write("k", 1)
    client.cas("k", 1, 2)
    with pytest.raises(Definite):
        client.cas("k", 1, 3)
    assert not (tmp_path / "doubt").exists()

    servers.error = "NO_QUORUM"
    with pytest.raises(Indefinite):
        client.write("k", 4)
    with pytest.raises(Indefinite):
        client.cas("k", 2, 5)
    with pytest.raises(Definite, match="NO_QUORUM"):
        client.read("k")
    assert (tmp_path / "doubt").read_text().startswith("n2 answered put with '200 {")


def test_a_pattern_of_the_file_wins_for_a_status_that_it_names(tmp_path):
    servers = Forwarders("OK", "ABSENT", "DIFFERS")
    client = connect_after_check(tmp_path, servers, ["missing = 'ABSENT|EXPIRED'", "mismatch = 'DIFFERS'"])

    servers.error = "EXPIRED"

    assert client.read("k") is None


def test_nothing_is_inferred_for_a_file_that_sets_failed(tmp_path):
    servers = Forwarders("OK", "ABSENT", "DIFFERS")
    client = connect_after_check(tmp_path, servers, [*BY_FLAGS, "failed = 'NO_QUORUM'"])

    servers.error = "DUPLICATE"
    client.write("k", 1)

    assert not (tmp_path / "doubt").exists()


def test_a_mismatch_with_its_own_status_still_gets_its_line(tmp_path):
    report, _ = check(tmp_path, Forwarders("OK", "ABSENT", "DIFFERS"), BY_FLAGS[:1])

    assert 'add `mismatch = \'"status": "DIFFERS"\'`' in report.mistake
