"""Text formats as people paste, save, pack and cut them off."""

import bz2
import json
import lzma

import pytest

from raftmon.driver.cli import main
from raftmon.driver.histories.readers import memory_limit
from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.histories.readers.timestamps import Fraction, TimeNotation, parse_time
from raftmon.setup.errors import InputError

pytestmark = pytest.mark.extended

ROWS = [
    {"process": 0, "type": "invoke", "f": "write", "value": "rot", "time": 1000},
    {"process": 0, "type": "ok", "f": "write", "value": "rot", "time": 2000},
    {"process": 1, "type": "invoke", "f": "read", "value": None, "time": 3000},
    {"process": 1, "type": "ok", "f": "read", "value": "rot", "time": 4000},
]
JSONL = "".join(json.dumps(row) + "\n" for row in ROWS)
ARRAY = json.dumps(ROWS)
EDN = """{:process 0, :type :invoke, :f :write, :value "rot", :time 1000}
{:process 0, :type :ok, :f :write, :value "rot", :time 2000}
{:process 1, :type :invoke, :f :read, :value nil, :time 3000}
{:process 1, :type :ok, :f :read, :value "rot", :time 4000}
"""
ALL = ("jsonl", "json", "edn", "log", "vector")
LOG = '0 :invoke :write "rot"\n0 :ok :write "rot"\n1 :invoke :read nil\n1 :ok :read "rot"\n'


def told(tmp_path, data):
    (tmp_path / "h").write_bytes(data if isinstance(data, bytes) else data.encode())
    history = read_history(tmp_path / "h")
    assert [problem for problem in history.problems if problem.breaks] == []
    return [(one.process, one.f, one.value, one.outcome.value) for one in history]


SAME = [(0, "write", "rot", "ok"), (1, "read", "rot", "ok")]


@pytest.mark.parametrize("text", [JSONL, ARRAY, EDN, LOG, "[" + EDN + "]"], ids=ALL)
@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", "\r").encode(),
        lambda text: ("\ufeff" + text).encode(),
        lambda text: text.rstrip("\n").encode(),
        lambda text: bz2.compress(text.encode()),
        lambda text: lzma.compress(text.encode()),
    ],
    ids=["crlf", "cr", "bom", "no newline", "bz2", "xz"],
)
def test_the_same_text_saved_in_another_way(tmp_path, text, change):
    assert told(tmp_path, change(text)) == SAME


@pytest.mark.parametrize("text", [JSONL, ARRAY, EDN, LOG], ids=["jsonl", "json", "edn", "log"])
@pytest.mark.parametrize("encoding", ["cp1252", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
@pytest.mark.parametrize("pack", [bytes, bz2.compress], ids=["plain", "bz2"])
def test_another_encoding_is_refused(tmp_path, text, encoding, pack):
    text = text.replace("rot", "röt") if encoding == "cp1252" else text
    with pytest.raises(InputError, match=r"h is not UTF-8 text \(line \d\): save it as UTF-8"):
        told(tmp_path, pack(text.encode(encoding)))


def test_a_run_that_is_cut_inside_a_character_is_read_up_to_there(tmp_path):
    call = '{"index":0,"time_ns":1,"process":0,"type":"invoke","f":"write","key":"x","value":"röt"}\n'
    (tmp_path / "h").write_bytes((call + call.replace("invoke", "ok")).encode().rpartition(b"\xb6")[0])
    history = read_history(tmp_path / "h")
    assert [one.value for one in history] == ["röt"]
    assert [str(problem) for problem in history.problems] == ["line 2: the last line is cut off"]


def test_a_last_letter_in_a_code_page_is_not_taken_for_a_cut(tmp_path):
    with pytest.raises(InputError, match="save it as UTF-8"):
        told(tmp_path, "client,start,end,op,value\na,1,2,write,caf\nb,3,4,read,café".encode("cp1252"))


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.replace("}\n", "}\n\ufeff", 1),
        lambda text: text.replace("000}", "000.0}").replace(": 0,", ": 0.0,"),
        lambda text: text.replace(": 0,", ': "0",').replace("1000}", '"1000"}'),
        lambda text: text.replace('"ok"', '" OK."'),
        lambda text: text.replace('"rot"}', '"rot", "seen": NaN}'),
    ],
)
def test_lines_that_are_nearly_json(tmp_path, change):
    assert told(tmp_path, change(JSONL)) == SAME


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.replace("}]", "},\n]"),
        lambda text: text.replace("[{", '[{"process":"nemesis","type":"info","f":"kill"}, {'),
        lambda text: text.replace("1000}", "1e3}"),
    ],
)
def test_arrays_that_are_nearly_json(tmp_path, change):
    assert told(tmp_path, change(ARRAY)) == SAME


@pytest.mark.parametrize("text", [JSONL, ARRAY, EDN, LOG, "[" + EDN + "]"], ids=ALL)
def test_the_last_call_of_a_file_that_ends_too_early_is_indefinite(tmp_path, text):
    end = text.rindex("rot") + 1
    assert told(tmp_path, text[:end])[0] == SAME[0]
    assert told(tmp_path, text[:end])[1] == (1, "read", None, "info")


def test_half_a_number_at_the_end_of_a_log_is_no_answer(tmp_path):
    log = LOG.replace('"rot"', "12").rstrip()
    assert told(tmp_path, log) == [(0, "write", 12, "ok"), (1, "read", 12, "ok")]
    assert told(tmp_path, log[:-1]) == [(0, "write", 12, "ok"), (1, "read", None, "info")]
    assert told(tmp_path, log[:-3]) == [(0, "write", 12, "ok"), (1, "read", None, "info")]
    assert told(tmp_path, log[:-1] + "\n") == [(0, "write", 12, "ok"), (1, "read", 1, "ok")]


def test_texts_that_look_alike_are_two_values_and_told(tmp_path):
    (tmp_path / "h").write_text(EDN.replace('"rot"', '"so\u00a0rot"', 2).replace('"rot"', '"so rot"'))
    notes = read_history(tmp_path / "h").notes
    assert any("look the same, and are two values" in note.sentence for note in notes)


@pytest.mark.parametrize("form", ["jsonl", "csv"])
def test_a_history_larger_than_the_memory_is_refused_in_a_sentence(tmp_path, monkeypatch, capsys, form):
    monkeypatch.setattr(memory_limit, "_MIN_BYTES", 0)
    monkeypatch.setattr(memory_limit, "taken_bytes", iter(range(0, 10**12, 10**6)).__next__)
    rows = "process,f,value,start,end\n" + "0,write,1,2,3\n" * 200_000 if form == "csv" else JSONL * 20_000
    (tmp_path / "h").write_text(rows)
    assert main(["check", str(tmp_path / "h"), "--memory", "0.5"]) == 64
    assert "takes more than the 0.5 MB that --memory allows: give more, or a part" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("value", "time"),
    [
        (2000.0, 2000),
        ("2000.0", 2000),
        ("1E+06", 10**6),
        ("１２", 12),
        (0.5, Fraction(500_000_000)),
        ("1700000000.123456789", Fraction(1700000000123456789)),
        ("2024-01-05 10:00:00.5Z", 1704448800500000000),
    ],
)
def test_times_are_exact_however_they_are_written(value, time):
    assert parse_time(value) == time
    assert type(parse_time(value)) is type(time)


@pytest.mark.parametrize(
    ("cells", "times"),
    [
        (["1,234,567", "1,234"], [1234567, 1234]),
        (["1.234.567", "1.234,5"], [1234567, Fraction(1_234_500_000_000)]),
        (["1'234", "999"], [1234, 999]),
        (["0.5", "1.234"], [Fraction(500_000_000), Fraction(1_234_000_000)]),
    ],
)
def test_the_other_times_tell_what_a_separator_is(cells, times):
    column = TimeNotation.of(cells)
    assert [column.of_cell(cell) for cell in cells] == times
