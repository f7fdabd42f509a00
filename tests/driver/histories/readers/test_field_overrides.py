"""``--read``: the user says which field of a history is which."""

import json

import pytest

from raftmon.driver.cli import main
from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError

ROWS = [
    {"worker": 1, "op": "put", "bucket": "a", "payload": {"k": "x", "val": 1, "ver": 3}, "t0": 10, "t1": 12},
    {"worker": 1, "op": "put", "bucket": "b", "payload": {"k": "x", "val": 2, "ver": 4}, "t0": 20, "t1": 22},
    {"worker": 2, "op": "get", "bucket": "a", "payload": {"k": "x", "val": 1, "ver": 4}, "t0": 30, "t1": 32},
]
READ = "value=payload.val, key=bucket+payload.k, begin=t0 (ms), end=t1 (ms), ignore=payload.ver"


@pytest.fixture
def rows(tmp_path):
    path = tmp_path / "rows.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return path


def test_fields_inside_of_others_get_roles(rows):
    history = read_history(rows, read=READ)
    assert [(one.key, one.value) for one in history] == [(["a", "x"], 1), (["b", "x"], 2), (["a", "x"], 1)]
    assert [one.return_ns - one.call_ns for one in history] == [2_000_000] * 3
    assert not any(one.extra for one in history)
    assert "key=bucket+payload.k, value=payload.val, call=t0 (ms)" in history.meta.read_as


def test_fields_that_are_not_named_stay_further_fields(rows):
    history = read_history(rows, read=READ.replace(", ignore=payload.ver", ""))
    assert [one.extra for one in history] == [{"ver": 3}, {"ver": 4}, {"ver": 4}]


def test_a_file_beside_the_history_says_it_too(rows, capsys):
    beside = rows.with_name("rows.jsonl.read")
    beside.write_text("# of our load test\n" + READ.replace(", ", "\n"))
    assert main(["check", str(rows)]) == 0
    assert f"({beside} says so)" in capsys.readouterr().out
    assert main(["check", str(rows.parent)]) == 0  # a folder in which it is no history of its own
    assert "skipped" not in capsys.readouterr().err
    assert main(["check", str(rows), "--read", READ.replace("bucket+", "")]) == 1  # the option counts more


def test_cells_of_a_table_hold_lists(tmp_path):
    table = tmp_path / "table.csv"
    table.write_text('client,op,args,start,end\n1,put,"[""x"", ""5""]",1,2\n1,get,"[""x"", null]",3,4\n')
    history = read_history(table, read="key=args[0], value=args[1]")
    assert [(one.key, one.value) for one in history] == [("x", "5"), ("x", None)]


def test_a_key_may_be_added_to_the_known_one_and_a_value_moved(tmp_path):
    path = tmp_path / "history.edn"
    event = "{:process 1 :type %s :f :write :value 1 :tenant 1 :key 2}\n"
    path.write_text(event % ":invoke" + event % ":ok")
    (one,) = read_history(path, read="key=tenant+register")
    assert one.key == [1, 2]


@pytest.mark.parametrize(
    ("read", "words"),
    [
        ("value=payload.vol", "has no field 'payload.vol' (available: .*payload.val"),
        ("ignore=rack", "has no field 'rack'"),
        ("price=payload.val", "'price' is not a role of a field (available: client, function"),
        ("payload.val", "does not say ROLE=FIELD"),
        ("value=a+b", "only a key may have several"),
        ("", "names no field"),
    ],
)
def test_a_wrong_correction_is_explained(rows, read, words):
    with pytest.raises(InputError, match=words.replace("(", r"\(")):
        read_history(rows, read=read)


def test_a_log_and_a_capture_have_no_fields_to_name(tmp_path, capsys):
    log = tmp_path / "jepsen.log"
    log.write_text("INFO  jepsen.util - 3\t:invoke\t:write\t4\n")
    assert main(["check", str(log), "--read", "value=x"]) == 64
    assert "read as jepsen-log, has none" in capsys.readouterr().err


def test_the_advice_on_an_unknown_field_can_be_followed(tmp_path, capsys):
    path = tmp_path / "racks.jsonl"
    rows = [("put", 1, 1), ("put", 2, 2), ("get", 1, 1), ("get", 2, 2)]
    operations = (
        {"client": 1, "op": f, "rack": rack, "value": value, "start": 10 * at, "end": 10 * at + 1}
        for at, (f, rack, value) in enumerate(rows)
    )
    path.write_text("".join(json.dumps(one) + "\n" for one in operations))
    assert main(["check", str(path)]) == 2
    assert "add --read key=rack; if not, --read ignore=rack" in capsys.readouterr().out
    assert main(["check", str(path), "--read", "key=rack"]) == 0
    assert main(["check", str(path), "--read", "ignore=rack"]) == 1
