"""Tables as people and spreadsheets save them: the same operations, or a sentence that names the cause."""

import pytest

from raftmon.driver.histories.readers.formats import read_history
from raftmon.setup.errors import InputError

pytestmark = pytest.mark.extended

PLAIN = """process,f,key,value,call_ns,return_ns,outcome
0,write,door,red,1000000,2000000,ok
1,read,door,red,3000000,4500000,ok
2,write,door,blue,5000000,,info
"""
HEADER = PLAIN.splitlines()[0]
SAME = [
    (0, "write", "red", 1000000, 2000000),
    (1, "read", "red", 3000000, 4500000),
    (2, "write", "blue", 5000000, None),
]


def read(tmp_path, text, encoding="utf-8"):
    path = tmp_path / "h.csv"
    path.write_bytes(text.encode(encoding) if isinstance(text, str) else text)
    return read_history(path)


def told(history):
    return [(one.process, one.f, one.value, one.call_ns, one.return_ns) for one in history]


def in_ms(text):
    return text.replace("000000,", ".0,").replace("4500000", "4.5")


def semicolons(text):
    return text.replace(",", ";")


@pytest.mark.parametrize(
    "change",
    [
        lambda text: "sep=,\n" + text,
        lambda text: "Export of 12 May,,,,,,\n,,,,,,\n" + text,
        lambda text: "# recorded on n1\n" + text,
        lambda text: ",,operation,,times,,\n" + text,
        lambda text: text.replace("\n", "\r\n"),
        lambda text: text.replace("\n", "\r"),
        lambda text: text.removesuffix("\n"),
        lambda text: text.replace("\n", ",,\n"),
        lambda text: text + ",,,,,,\n,,,,,,\n",
        lambda text: text.replace("1,read", "\n1,read").replace("2,write", "      \n2,write"),
        lambda text: text + text.splitlines()[0] + "\n",
        lambda text: text.replace(",", ", "),
        lambda text: text.replace(",", " ,"),
        lambda text: "\n".join(",".join(f'"{cell}"' for cell in line.split(",")) for line in text.splitlines()),
        lambda text: text.replace(HEADER, "Process,Op,Key,Value,Call NS,Return NS,Status"),
        lambda text: text.replace(HEADER, "ClientId,Operation,KEY,Input,Start,End,Result"),
        lambda text: text.replace(HEADER, "workerId,cmd,objectKey,writtenValue,sent_at_ns,received_at_ns,status"),
        lambda text: text.replace(HEADER, "session_id,verb,row key,new_val,Submitted At,Finished,Status"),
        lambda text: in_ms(text).replace("call_ns,return_ns", "call (ms),return (ms)"),
        lambda text: in_ms(text).replace("call_ns,return_ns", "start_ms,end_ms"),
        lambda text: text.replace("outcome\n", "outcome\n,,,,ns,ns,\n"),
        lambda text: text.replace("000000,", "000000.0,").replace("0,w", "0.0,w"),
        lambda text: text.replace("000000,", "E+06,").replace("4500000", "4.5E+06"),
        lambda text: text.replace("ok", "OK ").replace("info", "Timeout"),
        lambda text: text.replace("0,write", "０,write").replace("1000000", "１００００００"),
        semicolons,
        lambda text: text.replace(",", "\t"),
        lambda text: semicolons(text).replace("000000;", ".000.000;").replace("4500000", "4.500.000"),
        lambda text: semicolons(text).replace("000000;", "\u00a0000\u00a0000;").replace("4500000", "4 500 000"),
        lambda text: semicolons(text).replace("000000;", "000000,0;"),
        lambda text: "\n".join(";".join(reversed(line.split(","))) for line in text.splitlines()),
    ],
)
def test_the_same_table_saved_in_another_way_is_the_same_history(tmp_path, change):
    history = read(tmp_path, change(PLAIN))
    assert told(history) == SAME
    assert history.problems == []


def test_a_byte_order_mark_is_no_part_of_the_header(tmp_path):
    assert told(read(tmp_path, PLAIN, "utf-8-sig")) == SAME


@pytest.mark.parametrize("value", ["a\nb", " a", "a ", "a\n", 'say "a"', "a;b,c", "1,5"])
def test_a_quoted_cell_keeps_its_line_ends_and_outer_spaces(tmp_path, value):
    quoted = '"' + value.replace('"', '""') + '"'
    text = f"process,f,value,call_ns,return_ns\n0,write,{quoted},1,2\n1,write,ab,3,4\n2,read ,{quoted} ,5,6\nx,y\n"
    history = read(tmp_path, text)
    assert [one.value for one in history] == [value, "ab", value]
    assert [problem.line for problem in history.problems] == [5 + 2 * value.count("\n")]


@pytest.mark.parametrize(
    ("header", "times", "call_ns"),
    [
        ("start;end", ("1.001;1.250", "1.300;1.600"), 1_300_000_000),
        ("start_s;end_s", ("1,001;1,250", "1,300;"), 1_300_000_000),
        ("start_s;end_s", ("0.5;1.250", "1.300;2"), 1_300_000_000),
        ("call_ns;return_ns", ("0;1.250", "1.300;1.600"), 1300),
    ],
)
def test_a_mark_of_two_meanings_is_read_if_the_order_of_the_times_is_certain(tmp_path, header, times, call_ns):
    history = read(tmp_path, f"process;f;value;{header}\n0;write;1;{times[0]}\n1;read;1;{times[1]}\n")
    assert not history.problems
    assert [one.call_ns for one in history][1] == call_ns


@pytest.mark.parametrize(
    ("header", "first", "second"),
    [
        ("start_ms;latency_ns", "1,000;1,500", "1,001;1,500"),
        ("start;latency_ms", "1.000;1.500", "2.000;1.500"),
        ("start_ns;end", "1,000;2,000", "3,000;4,000"),
        ("start;end", "1.000;1.500ms", "2.000;2.500ms"),
    ],
)
def test_a_mark_of_two_meanings_is_refused_if_the_times_do_not_scale_alike(tmp_path, header, first, second):
    with pytest.raises(InputError, match="can be read in two ways"):
        read(tmp_path, f"process;f;value;{header}\n0;write;1;{first}\n1;read;1;{second}\n")


@pytest.mark.parametrize(
    ("time", "words"),
    [
        ("1.7E+12", "'1.7E+12' in call_ns was rounded by a spreadsheet: show the column as numbers"),
        ("1.234", "'1.234' in call_ns can be read in two ways"),
        ("9" * 19, "in call_ns is not a time: it is too large"),
        ("soon", "'soon' in call_ns is neither a whole number of nanoseconds nor a date"),
        ("01/02/2024 10:00", "is neither a whole number of nanoseconds nor a date"),
    ],
)
def test_a_time_that_is_none_is_named_with_its_line_and_column(tmp_path, time, words):
    history = read(tmp_path, f"process,f,value,call_ns,return_ns\n0,write,1,1,2\n1,read,1,{time},9\n")
    assert len(history) == 1
    assert (history.problems[0].line, words in history.problems[0].sentence) == (3, True)
    assert history.problems[0].breaks


def test_dates_and_seconds_are_times(tmp_path):
    stamp = "2024-01-05T10:00:0{}.250000"
    text = f"process,f,value,start,end\n0,write,1,{stamp.format(1)},{stamp.format(2)}\n"
    (one,) = read(tmp_path, text)
    assert one.return_ns - one.call_ns == 10**9
    (one,) = read(tmp_path, "process,f,value,start,end\n0,write,1,3,4.25\n")
    assert (one.call_ns, one.return_ns) == (3 * 10**9, 4_250_000_000)


def test_what_was_read_may_have_a_column_of_its_own(tmp_path):
    rows = ("0,put,x,5,ok,1,2", "1,get,x,,5,3,4", "1,get,x,,timeout,5,6", "2,cas,x,[5 6],false,7,8")
    history = read(tmp_path, "\n".join(("client,op,key,value,result,start,end", *rows, "")))
    assert [(one.f, one.value, one.outcome.value) for one in history] == [
        ("put", 5, "ok"),
        ("get", 5, "ok"),
        ("get", None, "info"),
        ("cas", [5, 6], "fail"),
    ]


@pytest.mark.parametrize(
    "text",
    [
        "Client,Operation,Argument,Result,Start,End,Status\n0,write,1,,1,2,ok\n1,read,,1,3,4,ok\n",
        "Client,Operation,Argument,Status,Start,End,Result\n0,write,1,ok,1,2,\n1,read,,ok,3,4,1\n",
        "Client,Operation,Argument,Result,Start,End\n0,write,1,ok,1,2\n1,read,,1,3,4\n",
    ],
)
def test_a_1_among_results_was_read_and_is_no_yes(tmp_path, text):
    history = read(tmp_path, text)
    assert [(one.f, one.value, one.outcome.value) for one in history] == [("write", 1, "ok"), ("read", 1, "ok")]


def test_what_a_compare_and_set_expected_may_have_a_column_of_its_own(tmp_path):
    text = "client,op,old,new,start,end\n0,:cas,1,2,1,2\n1,:read,,2,3,4\n"
    assert [(one.f, one.value) for one in read(tmp_path, text)] == [("cas", [1, 2]), ("read", 2)]


@pytest.mark.parametrize(("error", "outcome"), [("timeout", "info"), ("rejected", "fail"), ("none", "ok"), ("", "ok")])
def test_an_error_tells_the_outcome_where_nothing_else_does(tmp_path, error, outcome):
    (one,) = read(tmp_path, f"client,op,value,start,end,error\n0,write,1,1,2,{error}\n")
    assert one.outcome.value == outcome


@pytest.mark.parametrize("word", ["TRUE", "True", "true"])
def test_a_truth_is_one_however_a_program_spells_it(tmp_path, word):
    history = read(tmp_path, f"{HEADER}\n0,write,door,true,1,2,ok\n1,read,door,{word},3,4,ok\n")
    assert [one.value for one in history] == [True, True]


def test_the_last_line_cut_off_is_an_operation_without_an_end(tmp_path):
    history = read(tmp_path, "process,f,value,call_ns,return_ns,outcome\n0,read,7,50,60,ok\n1,write,7,40,4")
    assert [(one.f, one.value, one.outcome.value) for one in history] == [("write", 7, "info"), ("read", 7, "ok")]
    history = read(tmp_path, "process,type,f,value\n0,invoke,write,12\n0,ok,write,12\n1,invoke,read,\n1,ok,read,1")
    assert [(one.value, one.outcome.value) for one in history] == [(12, "ok"), (None, "info")]


def test_a_client_with_several_operations_in_flight_is_several_processes(tmp_path):
    history = read(tmp_path, "process,f,value,start,end\n0,write,1,1,9\n0,write,2,2,3\n0,read,2,10,11\n")
    assert [one.process for one in history] == [0, 1, 0]
    assert "several operations in flight" in history.notes[0].sentence


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("process,f,call_ns,return_ns\n0,write,1,2\n1,read,3,4\n", "no column holds what was written and read"),
        ("process,f,value,call_ns\n0,write,1,1\n1,read,1,3\n", "no column says when operations returned"),
        ('process,f,value,call_ns,return_ns\n0,write,1,1,2\n1,read,"1,3,4\n2,read,1,5,6\n', "a quote that never ends"),
    ],
)
def test_a_table_that_lacks_something_says_what(tmp_path, text, words):
    history = read(tmp_path, text)
    assert any(words in problem.sentence and problem.breaks for problem in history.problems), history.problems


def test_a_workbook_is_refused_with_what_to_do(tmp_path):
    import zipfile

    with zipfile.ZipFile(tmp_path / "h.xlsx", "w") as archive:
        archive.writestr("[Content_Types].xml", "<x/>")
        archive.writestr("xl/workbook.xml", "<x/>")
    with pytest.raises(InputError, match="save the sheet as CSV"):
        read_history(tmp_path / "h.xlsx")
    with zipfile.ZipFile(tmp_path / "h.zip", "w") as archive:
        archive.writestr("h.csv", PLAIN)
        archive.writestr("__MACOSX/._h.csv", "x")
    assert told(read_history(tmp_path / "h.zip")) == SAME


def test_times_of_day_are_times_unless_they_pass_midnight(tmp_path):
    text = "client,op,value,start,end\n0,write,1,{},{}\n1,read,1,{},{}\n"
    one, other = read(tmp_path, text.format("9:59:59.5", "10:00:00", "10:00:01.25", "10:00:02"))
    assert (one.return_ns - one.call_ns, other.call_ns - one.return_ns) == (500_000_000, 1_250_000_000)
    with pytest.raises(InputError, match="write them with their dates"):
        read(tmp_path, text.format("23:59:59", "00:00:00", "00:00:01", "00:00:02"))


def test_arguments_may_stand_in_a_list(tmp_path):
    text = 'client,op,args,result,start,end\n0,write,[1],ok,1,2\n0,cas,"[1, 2]",true,3,4\n1,read,[],2,5,6\n'
    assert [(one.f, one.value) for one in read(tmp_path, text)] == [("write", 1), ("cas", [1, 2]), ("read", 2)]
    text = 'client,op,args,start,end\n0,txn,"[[""w"", ""x"", 1]]",1,2\n'
    assert [one.value for one in read(tmp_path, text)] == [[["w", "x", 1]]]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("client  op     value  start  end\n1       write  1      1      2\n", "separated only by spaces"),
        ("   client     op  value  start  end\n0       1  write    1.0      1    2\n", "separated only by spaces"),
        ("op,value,time,duration\nwrite,1,1,2\n", "add --read 'begin=time'"),
        ("op,value,time\nwrite,1,1\n", "is known as begin, end"),
    ],
)
def test_what_is_nearly_a_table_is_refused_with_what_it_lacks(tmp_path, text, words):
    with pytest.raises(InputError, match=words):
        read(tmp_path, text)
