"""EDN out: what Elle and Knossos look at is where they look for it, and every format keeps the verdict."""

import json

import pytest

from raftmon.checkers import check_safely, checkers_for_history, combine
from raftmon.driver.cli import main
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.writers import WRITERS, write_history

OK, FAIL, INFO = Outcome.OK, Outcome.FAIL, Outcome.INFO


def lines(tmp_path, *operations, to="edn"):
    write_history(History(operations), tmp_path / "out", to)
    return (tmp_path / "out").read_text().splitlines()


def test_functions_in_transactions_are_keywords_and_reads_are_not_known_before(tmp_path):
    txn = [["append", "x", 1], ["r", "y", [2]], ["read", "z", 3], ["write", "z", 4]]
    call, end = lines(tmp_path, Operation(0, "txn", None, txn, 5, 7, OK))
    assert call.startswith("{:index 0, :time 5, :process 0, :type :invoke, :f :txn, :value ")
    assert call.endswith('[[:append "x" 1] [:r "y" nil] [:r "z" nil] [:w "z" 4]]}')
    assert end.endswith('[[:append "x" 1] [:r "y" [2]] [:r "z" 3] [:w "z" 4]]}')


def test_logs_are_as_in_jepsens_workload_for_kafka(tmp_path):
    found = lines(
        tmp_path,
        Operation(0, "send", None, [["send", "k1", [4, 11]]], 1, 2, OK),
        Operation(0, "poll", None, [["poll", {"k1": [[4, 11]], "7": []}]], 3, 4, OK),
        Operation(0, "txn", None, [["send", 7, [1, 13]], ["poll", {"7": [[1, 13]]}]], 5, 6, OK),
        Operation(0, "send", None, [["send", "k1", 12]], 7, 8, INFO),
    )
    assert [line.partition(":value ")[2].removesuffix("}") for line in found] == [
        '[[:send "k1" 11]]',  # the offset is the answer
        '[[:send "k1" [4 11]]]',
        "[[:poll]]",
        '[[:poll {"k1" [[4 11]], 7 []}]]',
        "[[:send 7 13] [:poll]]",
        "[[:send 7 [1 13]] [:poll {7 [[1 13]]}]]",
        '[[:send "k1" 12]]',
        '[[:send "k1" 12]]',
    ]


def test_keys_stand_in_the_values(tmp_path):
    found = lines(tmp_path, Operation(0, "write", "x", 1, 1, 2, OK), Operation(1, "read", "y", 5, 3, 4, OK))
    assert [line.partition(":value ")[2] for line in found] == ['["x" 1]}', '["x" 1]}', '["y" nil]}', '["y" 5]}']


def test_a_failed_operation_completes_with_what_it_was_called_with(tmp_path):
    operation = Operation(0, "cas", None, [1, 2], 1, 2, FAIL, error="no quorum", extra={"took so long": 5})
    found = lines(tmp_path, operation)
    assert found[1].endswith(':type :fail, :f :cas, :value [1 2], :error "no quorum", :took-so-long 5}')


def test_a_process_goes_on_under_another_number_after_an_operation_without_outcome(tmp_path):
    operations = [Operation(0, "write", None, 1, 1, None, INFO), Operation(0, "write", None, 2, 3, 4, OK)]
    assert [line.split(", ")[2] for line in lines(tmp_path, *operations)] == [":process 0", ":process 1", ":process 1"]


def test_sets_and_maps_are_those_of_clojure(tmp_path):
    found = lines(tmp_path, Operation(0, "add", None, 1, 1, 2, OK), Operation(0, "read", None, [1, 2], 3, 4, OK))
    assert found[3].endswith(":value #{1 2}}")
    found = lines(tmp_path, Operation(0, "transfer", None, {"from": 0, "a b": {"7": 1}}, 1, 2, OK))
    assert found[1].endswith(':value {:from 0, "a b" {7 1}}}')


def test_porcupines_lines_are_as_its_tests_read_them(tmp_path):
    operations = [Operation(0, "append", "0", "x", 1, 2, OK), Operation(1, "get", "0", "x", 3, 4, OK)]
    assert lines(tmp_path, *operations, to="append-kv")[1:3] == [
        '{:process 0, :type :ok, :f :append, :key "0", :value "x"}',
        '{:process 1, :type :invoke, :f :get, :key "0", :value nil}',
    ]


def verdict(history):
    return combine(check_safely(one, history) for one in checkers_for_history(history)).value


def event(process, kind, f, value, **more):
    return json.dumps({"process": process, "type": kind, "f": f, "value": value, **more}) + "\n"


WRITE = event(0, "invoke", "write", 1), event(0, "ok", "write", 1)
APPEND, READ = [["append", 1, 2]], [["r", 1, [2]]]


@pytest.mark.parametrize("to", WRITERS)
@pytest.mark.parametrize(
    "text",
    [
        "".join(event(0, kind, "cas", [None, 1], key="k") for kind in ("invoke", "ok")),
        event(0, "invoke", "write", 1, key=[1, 2]) + event(1, "ok", "read", 7, key="k"),
        WRITE[0] + "no event\n" + WRITE[1],
        "".join(event(0, kind, "txn", APPEND) for kind in ("invoke", "fail")) + event(1, "ok", "txn", READ),
    ],
    ids=["only cas", "odd keys", "broken line", "aborted read"],
)
def test_a_converted_history_has_its_verdict(tmp_path, text, to):
    (tmp_path / "in").write_text(text)
    history = read_history(tmp_path / "in")
    write_history(history, tmp_path / "out", to)
    again = read_history(tmp_path / "out")
    assert (verdict(again), len(again)) == (verdict(history), len(history))


def test_what_convert_wrote_before_is_still_read(tmp_path):
    (tmp_path / "h.edn").write_text(
        '{:index 0, :process 0, :type :invoke, :f :txn, :value [["append" "x" 1] ["r" "y" [2]]], :time 5}\n'
        '{:index 1, :process 0, :type :ok, :f :txn, :value [["append" "x" 1] ["r" "y" [2]]], :time 7}\n'
        '{:index 2, :process 1, :type :invoke, :f :write, :key "x", :value 3, :time 8}\n'
    )
    found = read_history(tmp_path / "h.edn").operations
    assert [(one.f, one.key, one.value) for one in found] == [
        ("txn", None, [["append", "x", 1], ["r", "y", [2]]]),
        ("write", "x", 3),
    ]


def test_convert_says_what_a_format_does_not_hold(tmp_path, capsys):
    (tmp_path / "h.jsonl").write_text('{"process":0,"type":"ok","f":"read","value":[1],"final?":true}\n')
    assert main(["convert", str(tmp_path / "h.jsonl"), str(tmp_path / "h.log")]) == 0
    assert "a text log has no further fields (final?)" in capsys.readouterr().err
