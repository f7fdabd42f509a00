"""An operation's trace has its own messages, and its parts add up to what the client waited.

Message number N is seen at N * 10 ms.
"""

import json

import pytest

from raftmon.driver.analysis.messages.operations.lookup import MessageLookup
from raftmon.driver.analysis.report import operation_traces
from raftmon.driver.analysis.report.timeline import build_story
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.message import LoggedOperation
from tests.driver.analysis.messages.recordings import MILLISECOND_NS, acknowledge, announce, append, record
from tests.monitor.raft.wire import message


def carrying(sent, request, name="put", key=b"k", value=b"1"):
    sent.entries[0].reader = lambda *_: (LoggedOperation(name, key, value, request),)
    return sent


def propose(source, request):
    return carrying(message("MsgProp", source, "n1", 0, entries=[(0, 0, b"x")]), request)


def ask(read_id):
    return carrying(message("MsgReadIndex", "n2", "n1", 0, entries=[(0, 0, b"x")]), read_id, "read_id", b"", b"")


def answer(read_id, index=4):
    response = message("MsgReadIndexResp", "n1", "n2", index=index, entries=[(0, 0, b"x")], stream="message")
    return carrying(response, read_id, "read_id", b"", b"")


def check(target, read_id):
    return message("MsgHeartbeat", "n1", target, context=read_id.to_bytes(8, "big"))


def confirm(source, read_id):
    return message("MsgHeartbeatResp", source, "n1", context=read_id.to_bytes(8, "big"))


def introduce(*followers):
    return [append("n1", follower, 2, 4, commit=4) for follower in followers]


def idle(duration_ms):
    return [announce("n1", "n3", 2, 4) for _ in range(duration_ms // 10)]


def write_history(folder, *operations):
    """Each operation is (function, node, call in ms, end in ms, type). Operation N has the index 2 N."""
    events = []
    for process, (function, node, call_ms, end_ms, outcome) in enumerate(operations):
        value = {"read": None, "write": 1, "cas": [0, 1]}[function]
        shared = {"process": process, "f": function, "key": "k", "value": value}
        events.append({**shared, "type": "invoke", "time_ns": call_ms * MILLISECOND_NS, "node": node, "host": "c1"})
        ending = {"type": "fail", "seen": 7} if outcome == "conflict" else {"type": outcome}
        events.append({**shared, **ending, "time_ns": end_ms * MILLISECOND_NS})
    lines = [json.dumps({"index": index, **event}) + "\n" for index, event in enumerate(events)]
    (folder / "history.jsonl").write_text("".join(lines))


@pytest.fixture
def trace(tmp_path, capsys):
    """Return a function that returns the ids of an operation's messages, its parts, and its remarks."""

    def run(operation, *messages, **treatments):
        record(tmp_path, *messages, step_ms=10, **treatments)
        write_history(tmp_path, operation)
        assert main(["messages", str(tmp_path), "--trace", "op:0", "--format", "json"]) == 0
        steps = json.loads(capsys.readouterr().out)
        call, end = (step for step in steps if "operation" in step)
        assert all(step.keys() <= call.keys() for step in steps if step is not end)
        assert sum(part["ms"] for part in end["parts"]) == operation[3] - operation[2]
        assert operation_traces.trace_operations(Recording.open(tmp_path), [0], 0)[0]["parts"] == end["parts"]

        parts = ", ".join(f"{row['part']} {row['ms']:g}/{row['link_ms']:g}".removesuffix("/0") for row in end["parts"])
        return [step["id"] for step in steps if step["id"]], parts, " ".join(end["remarks"])

    return run


def test_a_write_through_a_distant_follower_waits_for_the_commit(trace):
    assert trace(
        ("write", "n2", 5, 275, "ok"),
        propose("n3", 8),  # another client writes the same value
        propose("n2", 9),
        carrying(append("n1", "n3", 2, 4), 8),
        carrying(append("n1", "n3", 2, 5), 9),
        carrying(append("n1", "n2", 2, 5), 9),
        acknowledge("n3", "n1", 2, 5),
        announce("n1", "n2", 2, 5),
        comments={5: "delay 200.000 ms", 7: "delay 200.000 ms"},
    ) == ([2, 4, 5, 6, 7], "request 15, forwarding 20, replication 20, commit 210/200, response 5", "")


def test_five_nodes_need_two_acknowledgements_that_arrive(trace):
    _, parts, _ = trace(
        ("cas", "n1", 5, 95, "conflict"),
        *(carrying(append("n1", follower, 2, 5), 9) for follower in ("n2", "n3", "n4", "n5")),
        *(acknowledge(follower, "n1", 2, 5) for follower in ("n2", "n3", "n3", "n4")),
        announce("n1", "n2", 2, 5),
        dropped=(6,),
    )
    assert parts == "request 5, replication 60, commit 20, response 5"


def test_a_proposal_to_a_dead_leader(trace, tmp_path):
    (tmp_path / "events.jsonl").write_text('{"time_ns": 11000000, "event": "node killed", "node": "n1"}\n')
    assert trace(("write", "n2", 15, 2015, "info"), *introduce("n2"), propose("n2", 9), dropped=(2,)) == (
        [2],
        "request 5, waiting 1995",
        "The proposal of n2 was lost on its way to n1. No leader sent an entry for it. At -0.004 s, n1 was killed.",
    )


def test_a_write_that_is_committed_after_its_timeout(trace):
    messages = carrying(append("n1", "n2", 2, 5), 9), acknowledge("n2", "n1", 2, 5), announce("n1", "n2", 2, 5)
    _, parts, remarks = trace(("write", "n1", 5, 15, "info"), *messages)
    assert parts == "request 5, waiting 5"
    assert remarks.startswith("No majority acknowledged entry 5 to n1 in time. Its entry was committed by n1")


def test_a_write_that_was_acknowledged_before_its_replication_and_then_replaced(trace):
    ids, _, remarks = trace(
        ("write", "n1", 5, 8, "ok"), carrying(append("n1", "n2", 2, 5), 9), append("n3", "n2", 3, 5)
    )
    assert ids == [1, 2]
    assert remarks == "Its first message left n1 only at 0.005 s. Its entry was replaced by n3 at 0.015 s."


@pytest.mark.parametrize("context", [9, 1], ids=["the read's id", "a counter"])
def test_a_read_waits_for_the_previous_one_its_own_read_index_and_the_commit(trace, context):
    assert trace(
        ("read", "n2", 35, 95, "ok"),
        *introduce("n2", "n3"),
        *(ask(8), answer(8)),
        *(ask(9), check("n3", context), confirm("n3", context), answer(9, index=5)),
        append("n1", "n2", 2, 5, commit=5),
    ) == ([4, 5, 6, 7, 8, 9], "queue 5, request 10, forwarding 10, read index 20, commit 10, response 5", "")


def test_a_leaders_read_is_not_given_the_heartbeats_of_a_followers_read(trace):
    assert trace(
        ("read", "n1", 25, 75, "ok"),
        *introduce("n2", "n3"),
        *(check("n3", 7), confirm("n3", 7)),
        *(ask(9), check("n3", 9), confirm("n3", 9)),
    ) == ([3, 4], "request 5, read index 10, response 35", "")


def test_a_read_that_two_read_indexes_may_have_served_says_so(trace):
    assert "n2 got 2 read indexes" in trace(("read", "n2", 5, 45, "ok"), ask(8), answer(8), ask(9), answer(9))[2]


@pytest.mark.parametrize("ids", [(8, 9, 10), (8, 8, 8)], ids=["etcd 3.5.30", "etcd 3.5.16"])
def test_a_slow_read_shows_its_late_request_and_not_a_repetition(trace, monkeypatch, ids):
    original, *repetitions = map(ask, ids)
    for repetition in repetitions:
        repetition.first_packet = 99
    monkeypatch.setattr(MessageLookup, "_waits_ns", {99: 1230 * MILLISECOND_NS})
    # One repetition leaves TCP's buffer before the answer, and one after it.
    messages = original, *idle(1200), repetitions[0], answer(ids[0]), repetitions[1], answer(ids[1]), answer(ids[2])
    steps, parts, remarks = trace(("read", "n2", 5, 1275, "ok"), *messages, comments={1: "delay 1200.000 ms"})
    assert (steps[0], parts) == (1, "request 5, forwarding 1200/1200, read index 20, response 45")
    assert remarks == ""


def test_a_read_waits_for_the_previous_one_and_not_for_its_repetition(trace):
    messages = ask(7), answer(7), *idle(480), ask(8), answer(8), *idle(100), ask(9), answer(9)
    delays = dict.fromkeys((2, 52, 64), "delay 600.000 ms")
    _, parts, remarks = trace(("read", "n2", 100, 1245, "ok"), *messages, comments=delays)
    assert (parts, remarks) == ("queue 520/520, request 10, forwarding 0, read index 610/600, response 5", "")


def test_a_read_whose_request_is_lost_waits_for_the_retry(trace):
    steps, parts, _ = trace(("read", "n2", 5, 525, "ok"), ask(8), *idle(490), ask(9), answer(9), dropped=(1,))
    assert (steps, parts) == ([1, 51, 52], "retries 505, forwarding 0, read index 10, response 5")


def test_a_request_that_waited_behind_lost_packets_says_so(trace, monkeypatch):
    request = ask(8)
    monkeypatch.setattr(MessageLookup, "_waits_ns", {request.first_packet: 405 * MILLISECOND_NS})
    _, parts, remarks = trace(("read", "n2", 5, 425, "ok"), *idle(400), request, answer(8))
    assert parts.startswith("request 0, forwarding 405/405, ")
    assert remarks == "TCP held back what n2 wrote to n1 after 0.000 s, behind lost packets."


@pytest.mark.parametrize(("index", "is_explained"), [(5, True), (4, False)])
def test_a_read_whose_index_the_node_never_knew_as_committed(trace, index, is_explained):
    remarks = trace(("read", "n2", 15, 99, "fail"), *introduce("n2"), ask(8), answer(8, index))[2]
    assert (f"No message shows that n2 knew in time that entry {index} was committed." in remarks) == is_explained


@pytest.mark.parametrize(
    ("proposer", "retried_through", "owner"), [(None, "n1", 2), ("n2", "n2", 2), ("n3", "n3", 2), ("n2", "n1", 0)]
)
def test_a_write_and_its_retry_do_not_share_an_entry(tmp_path, proposer, retried_through, owner):
    proposals = [propose(proposer, 9)] if proposer else []
    record(tmp_path, *proposals, carrying(append("n1", "n3", 2, 5), 9), step_ms=10)
    write_history(tmp_path, ("write", "n2", 1, 5, "info"), ("write", retried_through, 8, 40, "info"))
    traces = operation_traces.trace_operations(Recording.open(tmp_path), [0, 2], 0)
    assert [index for index in traces if traces[index]["steps"]] == [owner]


def test_a_read_of_a_leader_without_a_majority(trace):
    messages = *introduce("n2", "n3"), check("n3", 7), confirm("n3", 7)
    remarks = trace(("read", "n1", 25, 99, "fail"), *messages, dropped=(4,))[2]
    assert remarks == "No majority confirmed in time that n1 was the leader."


@pytest.mark.parametrize(("name", "value", "ids"), [("other", b"", [1]), ("other", b"7", []), ("put", b"7", [])])
def test_a_read_through_the_log_is_found_by_its_key(trace, name, value, ids):
    assert trace(("read", "n1", 5, 25, "ok"), carrying(append("n1", "n2", 2, 5), 9, name, value=value))[0] == ids


def test_a_local_read_has_no_messages(trace):
    assert trace(("read", "n2", 15, 25, "ok"), ask(8), answer(8))[:2] == ([], "waiting 10")


@pytest.mark.parametrize(
    ("options", "status", "text"),
    [
        ("--trace op:slowest", 0, "op:2, write k 1 through n2"),
        ("--trace op:slowest", 0, "the slowest with a result is op:0 (50 ms)"),
        ("--trace op:slowest-read", 0, "op:0, read k"),
        ("--trace op:slowest --since 0.1", 0, "op:4, read k"),
        ("--trace op:4 --format mermaid", 0, "participant p1 as c1"),
        ("--trace op:4 --format csv", 0, "response,n2,c1"),
        ("--kind MsgReadIndex", 0, "read_id 0x0000000000000123"),
        ("--trace op:slowest-cas", 64, "available: read, write"),
        ("--trace op:slowest --since 9", 64, "no operation was called"),
        ("--trace op:1", 64, "give the index of an invocation, such as 0"),
    ],
)
def test_the_command_finds_the_operation(tmp_path, capsys, options, status, text):
    record(tmp_path, ask(0x123))
    write_history(tmp_path, ("read", "n2", 1, 51, "ok"), ("write", "n2", 2, 99, "info"), ("read", "n2", 200, 201, "ok"))
    assert main(["messages", str(tmp_path), *options.split()]) == status
    assert text in "".join(capsys.readouterr())


def test_line_breaks_in_a_value_or_an_error_begin_no_line(tmp_path, capsys):
    record(tmp_path, ask(0x123))
    write = {"process": 0, "f": "write", "key": "k", "value": "one\ntwo", "node": "n2"}
    call = {**write, "index": 0, "type": "invoke", "time_ns": 1}
    end = {**write, "index": 1, "type": "info", "time_ns": 2, "error": "502:\n<h1>Bad Gateway</h1>\n"}
    (tmp_path / "history.jsonl").write_text(f"{json.dumps(call)}\n{json.dumps(end)}\n")

    assert main(["messages", str(tmp_path), "--trace", "op:0"]) == 0

    output = capsys.readouterr().out
    assert "outcome unknown: 502: <h1>Bad Gateway</h1>\n" in output
    assert r'op:0, write k "one\ntwo" through n2' in output


def test_a_page_traces_the_remarkable_operations_and_draws_a_conflict_as_an_answer(tmp_path, monkeypatch):
    monkeypatch.setattr(operation_traces, "MAX_TRACES", 60)
    ordinary = [("read", "n1", at_ms, at_ms + 2, "ok") for at_ms in range(200)]
    others = ("cas", "n1", 200, 900, "conflict"), ("cas", "n1", 201, 202, "fail"), ("cas", "n1", 202, 203, "info")
    write_history(tmp_path, *ordinary, *others)
    operations = build_story(Recording.open(tmp_path))["operations"]

    assert len({outcome for _, _, outcome, *_ in operations["rows"]}) == 4
    chosen = operation_traces.choose_operations(operations)
    assert len(chosen) == 60
    assert {400, 404} <= set(chosen)
