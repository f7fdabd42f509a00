"""Values that stand in the completion, as Knossos completes histories, in every format."""

import pytest

from raftmon.checkers import check_safely, checkers_for_history, combine
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.histories.readers.formats import read_history

EDN = """{:process 0, :type :invoke, :f :write, :value nil, :time 1}
{:process 0, :type :ok, :f :write, :value 11, :time 2}
{:process 1, :type :invoke, :f :read, :value nil, :time 3}
{:process 1, :type :ok, :f :read, :value 11, :time 4}
"""
JSONL = """{"process":0,"type":"invoke","f":"write","value":null,"time":1}
{"process":0,"type":"ok","f":"write","value":11,"time":2}
{"process":1,"type":"invoke","f":"read","value":null,"time":3}
{"process":1,"type":"ok","f":"read","value":11,"time":4}
"""
LOG = "0\t:invoke\t:write\tnil\n0\t:ok\t:write\t11\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t11\n"
CSV = "process,type,f,value\n0,invoke,write,\n0,ok,write,11\n1,invoke,read,\n1,ok,read,11\n"
ARRAY = "[" + ",".join(JSONL.splitlines()) + "]"


def read(tmp_path, text):
    (tmp_path / "h").write_text(text)
    return read_history(tmp_path / "h")


def verdict(history):
    return combine(check_safely(one, history) for one in checkers_for_history(history)).value


@pytest.mark.parametrize("text", [EDN, JSONL, LOG, CSV, ARRAY], ids=["edn", "jsonl", "log", "csv", "json"])
def test_what_was_written_stands_in_the_completion(tmp_path, text):
    history = read(tmp_path, text)
    assert [one.value for one in history] == [11, 11]
    assert verdict(history) == "valid"


@pytest.mark.parametrize("f", ["add", "enqueue", "cas", "append"])
def test_other_functions_that_change_something_are_completed_too(tmp_path, f):
    history = read(
        tmp_path,
        f"{{:process 0, :type :invoke, :f :{f}, :value nil}}\n{{:process 0, :type :ok, :f :{f}, :value [0 1]}}",
    )
    assert [one.value for one in history] == [[0, 1]]


@pytest.mark.parametrize(("f", "value"), [("delete", None), ("inc", [1, 7])])
def test_what_a_delete_or_a_counter_answers_was_not_asked_for(tmp_path, f, value):
    history = read(
        tmp_path, f"{{:process 0, :type :invoke, :f :{f}, :value nil}}\n{{:process 0, :type :ok, :f :{f}, :value 7}}"
    )
    assert [one.value for one in history] == [value]


def test_a_failed_write_has_its_value_from_the_completion(tmp_path):
    history = read(tmp_path, EDN.replace(":type :ok, :f :write", ":type :fail, :f :write"))
    assert (history.operations[0].outcome, history.operations[0].value) == (Outcome.FAIL, 11)


def test_a_write_without_a_completion_may_have_written_anything(tmp_path):
    unknown = "{:process 2, :type :invoke, :f :write, :value nil, :time 2}\n"
    history = read(tmp_path, EDN.replace(":read, :value 11", ":read, :value 12") + unknown)
    assert verdict(history) == "unknown"
    assert "what it may have written is unknown" in history.problems[0].sentence


def test_writes_of_null_stay_writes_of_null(tmp_path):
    text = JSONL.replace('"write","value":11', '"write","value":null').replace(
        '"read","value":11', '"read","value":null'
    )
    history = read(tmp_path, text + '{"process":3,"type":"invoke","f":"write","value":null,"time":9}\n')
    assert (history.problems, verdict(history)) == ([], "valid")
