"""Transcripts: equal for runs that differ only by chance, and different where a server decided otherwise."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.analysis.sequences.node_notes import NodeNote
from raftmon.driver.analysis.sequences.transcript import TranscriptOptions, format_transcript
from raftmon.driver.cli import main
from tests.driver.analysis.logs.simulation import make_message
from tests.driver.analysis.report.failover import record_failover

EXPECTED = """\
L1 leads term 1
L1->F1 MsgApp term 1 prev 1/0 commit 0 entries 1/1..1/2 (noop; noop)
L1->F2 MsgApp term 1 prev 1/0 commit 0 entries 1/1..1/2 (noop; noop) [dropped]
F1->L1 MsgAppResp term 1 index 2
L1 was killed
F1 campaigns in term 2
F1->F2 MsgVote term 2 last 1/2
F2->F1 MsgVoteResp term 2 granted
F1 leads term 2
F1->F2 MsgApp term 2 prev 1/2 commit 0 entries 2/3 (noop)
F2->F1 MsgAppResp term 2 rejected index 2 hint 0 log term 1
L1 was restarted
F1->F2 MsgApp term 2 prev 1/0 commit 0 entries 1/1..1/2, 2/3 (noop; noop; noop)
F2->F1 MsgAppResp term 2 index 3
F1->F2 MsgHeartbeat term 2 commit 3
F1->L1 MsgHeartbeat term 2 commit 3
F2->F1 MsgHeartbeatResp term 2
L1->F1 MsgHeartbeatResp term 2
F1 has stepped down
F1->F2 MsgPreVote term 3 last 2/3""".splitlines()


def play(nodes=("n1", "n2", "n3"), term=2, index=8, heartbeats=1, repeats=1, order=list, *, is_granted=True):
    """Return the messages and notes of a failover. The arguments are what chance decides."""
    old, new, slow = nodes
    messages, notes = [], []

    def send(kind, source, target, later_terms=0, **fields):
        messages.append(make_message(kind, source, target, term + later_terms, len(messages) + 1, **fields))

    def note(predicate, **fields):
        notes.append(NodeNote(messages[-1]["time_ns"] + 1, old, predicate, **fields))

    def beat(leader, followers, later_terms, commit):
        for follower in order(followers):
            send("MsgHeartbeat", leader, follower, later_terms, commit=commit)
            send("MsgHeartbeatResp", follower, leader, later_terms)

    for _ in range(heartbeats):
        beat(old, [new, slow], 0, index)
    start = {"index": index, "log_term": term, "commit": index}
    for follower in order([new, *[slow] * repeats]):
        fate = {"arrival": "lost", "action": "drop"} if follower == slow else {}
        send("MsgApp", old, follower, entries=[term, term], **start, **fate)
        if not fate:
            send("MsgAppResp", new, old, index=index + 2)
    note("was killed", ends_process=True)

    send("MsgVote", new, slow, 1, index=index + 2, log_term=term)
    send("MsgVoteResp", slow, new, 1, reject=not is_granted)
    send("MsgApp", new, slow, 1, entries=[term + 1], **start | {"index": index + 2})
    send("MsgAppResp", slow, new, 1, index=index + 2, reject=True, reject_hint=index, log_term=term)
    note("was restarted")
    send("MsgApp", new, slow, 1, entries=[term, term, term + 1], **start)
    send("MsgAppResp", slow, new, 1, index=index + 3)
    for _ in range(heartbeats + 1):
        beat(new, [slow, old], 1, index + 3)
    send("MsgPreVote", new, slow, 2, index=index + 3, log_term=term + 1)
    return messages, notes


@given(
    st.permutations(["n1", "n2", "n3"]),
    st.integers(1, 50),
    st.integers(1, 5000),
    st.integers(0, 3),
    st.integers(1, 3),
    st.randoms(use_true_random=False),
)
def test_names_numbers_timers_and_the_order_of_arrival_change_no_line(nodes, term, index, heartbeats, repeats, random):
    played = play(nodes, term, index, heartbeats, repeats, lambda items: random.sample(items, len(items)))
    assert list(format_transcript(*played)) == EXPECTED


def test_another_decision_changes_its_line_alone():
    lines = format_transcript(*play(is_granted=False))
    assert [new for new, old in zip(lines, EXPECTED, strict=True) if new != old] == [
        "F2->F1 MsgVoteResp term 2 refused"
    ]


def test_the_options_keep_names_numbers_heartbeats_and_the_order():
    messages, notes = play(repeats=2, order=lambda items: items[::-1])
    options = TranscriptOptions(keeps_names=True, keeps_numbers=True, keeps_idle=True, keeps_order=True)
    lines = [line for line in format_transcript(messages, notes, options) if "->" in line]
    assert [line.split()[:2] for line in lines] == [
        [f"{each['from']}->{each['to']}", each["kind"]] for each in messages
    ]
    assert lines[-1] == "n2->n3 MsgPreVote term 4 last 3/11"


@pytest.mark.parametrize(("keeps_data", "text"), [(True, "(put secret = 4711)"), (False, "(put)")])
def test_keys_and_values_can_be_left_out_and_ids_always_are(keeps_data, text):
    append = make_message("MsgApp", "n1", "n2", 2, index=3, log_term=2, entries=[2])
    append["operations"][0] |= {"op": "put", "key": "secret", "value": "4711", "detail": "lease 7b", "request": "9f"}
    assert list(format_transcript([append], options=TranscriptOptions(keeps_data=keeps_data)))[-1].endswith(text)


def test_the_command_has_the_kill_and_the_election_of_a_run(tmp_path, capsys):
    command = ["messages", str(record_failover(tmp_path)), "--format", "transcript", "--until", "2.011"]
    assert main([*command, "--since", "0.5", "-v"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "n1 leads term 2",
        "n1 was killed",
        "n3->n1 MsgProp [dropped]",
        "n2->n3 MsgPreVote term 3 last 2/1",
        "n3->n2 MsgPreVoteResp term 3 granted",
        "n2 campaigns in term 3",
        "n2->n3 MsgVote term 3 last 2/1",
        "n3->n2 MsgVoteResp term 3 granted",
        "n2 leads term 3",
        "n2->n3 MsgApp term 3 prev 1 entries 3/2 (put key2 = v)",
        "n3->n2 MsgAppResp term 3 index 2",
    ]
    assert main([*command, "--follow"]) == 64
