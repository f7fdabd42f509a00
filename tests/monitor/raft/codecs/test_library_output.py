"""The codec ``raft`` reads what real libraries write, also inside envelopes, and a file's own keys decide first.

The programs in ``library_output`` wrote the samples.
"""

import base64
import json
from pathlib import Path

import pytest

from raftmon.monitor.raft.codecs.by_names.reader import Envelope, NamedReader
from raftmon.monitor.raft.inferences import Inferences
from raftmon.setup.plugins.raft_wire import parse_settings, raft_by_names
from raftmon.setup.util.toml_files import parse_toml

SAMPLES = Path(__file__).with_name("library_output")
PAPER_TYPES = {"MsgPreVote": "PreVote", "MsgVote": "RequestVote", "MsgApp": "AppendEntries"}


def load(library):
    return [json.loads(line) for line in (SAMPLES / f"{library}.jsonl").read_text().splitlines()]


def read(sample, lines="", wrap=lambda sent: sent["body"]):
    """Return the readings and the doubts. If a sample has methods, each request is followed by its result."""
    inferences = Inferences()
    reader = NamedReader(parse_settings(raft_by_names(**parse_toml(lines))), inferences)
    has_calls = "method" in sample[0]
    readings = []
    for number, sent in enumerate(sample):
        ends = (sent["source"], sent["target"])
        is_result = has_calls and "method" not in sent
        envelope = Envelope("HTTP", sent.get("method", ""), ends, number // 2 if has_calls else ends, is_result)
        readings.append(reader.read(envelope, wrap(sent)))
    return readings, [doubt.reason for doubt in inferences.doubts.values()]


def summarize(readings):
    return [(reading.kind, reading.fields["term"], reading.fields.get("reject", False)) for reading in readings]


@pytest.mark.parametrize("library", ["etcd", "hashicorp", "openraft"])
def test_a_library_is_read_as_it_means_its_messages(library):
    sample = load(library)
    readings, doubts = read(sample)

    assert not doubts
    assert {sent["reject"] for sent in sample if sent["kind"].endswith("Resp")} == {True, False}
    for sent, (kind, term, reject), reading in zip(sample, summarize(readings), readings, strict=True):
        # Only etcd-io/raft has heartbeats of its own. Its empty appends get the responses of appends.
        is_heartbeat = library != "etcd" and sent["kind"] == "MsgApp" and not reading.fields["entries"]
        assert (kind, term, reject) == ("MsgHeartbeat" if is_heartbeat else sent["kind"], sent["term"], sent["reject"])


@pytest.mark.parametrize(
    ("library", "index", "commit", "entries"),
    [("etcd", "index", "commit", "entries"), ("hashicorp", "PrevLogEntry", "LeaderCommitIndex", "Entries")],
)
def test_appends_have_the_positions_and_entries_of_the_library(library, index, commit, entries):
    sample = load(library)
    pairs = zip(sample, read(sample)[0], strict=True)
    appends = [(sent["body"], reading.fields) for sent, reading in pairs if sent["kind"] == "MsgApp"]

    assert any(body[entries] for body, _ in appends)
    for body, fields in appends:
        assert (fields["index"], fields["commit"]) == (body[index], body[commit])
        sent_entries = [(entry["Term"], entry["Index"]) for entry in body[entries] or ()]
        assert [(entry.term, entry.index) for entry in fields["entries"]] == sent_entries


def encode(sent):
    return json.dumps(sent["body"]).encode()


def name_type(sent):
    kind = sent["kind"]
    return PAPER_TYPES[kind.removesuffix("Resp")] + ("Reply" if kind.endswith("Resp") else "")


ENVELOPES = {
    "bytes": lambda sent: {"term": sent["term"], "payload": encode(sent)},
    "base64": lambda sent: {"term": sent["term"], "data": base64.b64encode(encode(sent)).decode()},
    "an object": lambda sent: {"term": sent["term"], "body": sent["body"]},
    "an object named data": lambda sent: {"term": sent["term"], "data": sent["body"]},
    "an unusual name": lambda sent: {"term": sent["term"], "blob": encode(sent).decode()},
    "a term that is not filled in": lambda sent: {"term": 0, "payload": encode(sent)},
    "the only term": lambda sent: {"term": sent["term"], "payload": json.dumps(sent["body"] | {"Term": None})},
}


@pytest.mark.parametrize("form", ENVELOPES)
def test_an_envelope_with_a_term_is_opened(form):
    sample = load("hashicorp")
    readings, doubts = read(sample, wrap=lambda sent: {"type": name_type(sent), **ENVELOPES[form](sent)})

    assert not doubts
    assert summarize(readings) == summarize(read(sample)[0])
    assert sum(len(reading.fields.get("entries", ())) for reading in readings) > 0


def test_a_path_of_the_file_opens_any_envelope():
    def wrap(sent):
        content = {
            "Aye" if name == "Granted" else name: value for name, value in sent["body"].items() if name != "Term"
        }
        return {"term": sent["term"], "blob": json.dumps(content)}

    sample = load("hashicorp")
    readings, doubts = read(sample, 'fields.blob.Aye = "voteGranted"', wrap)

    assert not doubts
    assert summarize(readings) == summarize(read(sample)[0])
    assert read(sample, wrap=wrap)[1]


def test_the_data_of_a_snapshot_is_not_opened():
    body = {"term": 4, "lastIncludedIndex": 9, "lastIncludedTerm": 2, "data": '{"term": 2, "done": false, "group": 7}'}
    sample = [
        {"source": "n1", "target": "n2", "method": "InstallSnapshot", "body": body},
        {"source": "n2", "target": "n1", "body": {"term": 4}},
    ]

    _, response = read(sample, "first_index = 1")[0]

    assert (response.kind, response.fields["index"]) == ("MsgAppResp", 9)


@pytest.mark.parametrize(
    ("lines", "response", "is_granted"),
    [
        ("", {"vote": 2, "reject": False}, True),
        ("", {"vote": 1, "reject": True}, False),
        ("", {"status": "OK", "reject": True}, False),
        ("", {"granted": False, "reject": False}, False),
        ('fields.vote = "voteGranted"', {"vote": 0, "reject": False}, False),
        ('outcomes.Busy = "reject"', {"status": "Busy", "reject": False}, False),
        ('fields.nay = "reject"', {"ok": True, "nay": True}, False),
    ],
)
def test_of_two_fields_for_an_outcome_the_files_own_or_else_the_flag_decides(lines, response, is_granted):
    request, result = load("hashicorp")[2:4]
    result["body"] = {"term": request["term"], **response}

    readings, doubts = read([request, result], lines)

    assert not doubts
    assert summarize(readings)[1] == ("MsgVoteResp", request["term"], not is_granted)
