"""Results, options and typed files whose misreading would change a verdict. Each kind has a control."""

import bz2
import json
import lzma

import pytest
import zstandard

from raftmon.driver.checkers.elle import checker as elle
from raftmon.driver.cli import main
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import plan_faults
from raftmon.driver.run.topologies.registry import place_file
from raftmon.setup.errors import InputError

pytestmark = pytest.mark.extended

VALID, INVALID, UNKNOWN, REFUSED = 0, 1, 2, 64
YES = {"Ok": True}
NO = {"Ok": False}


@pytest.fixture
def check(tmp_path):
    def run(rows, *options):
        path = tmp_path / "operations.json"
        path.write_text(json.dumps(rows))
        return main(["check", str(path), *options])

    return run


def as_porcupine(*steps):
    """Return consecutive operations on one key. A step is (``OP [VALUE [EXPECTED]]``, output)."""
    rows = []
    for number, (request, output) in enumerate(steps, 1):
        arguments = dict(zip(("Op", "Value", "Expected"), request.split(), strict=False), Key="k")
        rows.append(
            {"ClientId": 0, "Input": arguments, "Call": 10 * number, "Output": output, "Return": 10 * number + 5}
        )
    return rows


def as_events(*steps):
    """Return consecutive operations of different processes. A step is (function, argument, result)."""
    rows = []
    for process, (function, argument, result) in enumerate(steps):
        rows.append({"process": process, "type": "invoke", "f": function, "value": argument})
        rows.append({"process": process, "type": "ok", "f": function, "value": result})
    return rows


@pytest.mark.parametrize(
    ("steps", "status"),
    [
        ([("put a", YES), ("put b", NO), ("get", {"Value": "a", **YES})], VALID),
        ([("put a", YES), ("put b", NO), ("get", {"Value": "b", **YES})], VALID),
        ([("put a", YES), ("put b", {}), ("get", {"Value": "a"})], VALID),
        ([("put a", YES), ("append b", NO), ("get", {"Value": "a"})], VALID),
        ([("put a", YES), ("get", NO), ("get", {"Value": "a", **YES})], VALID),
        ([("put a", YES), ("put b", YES), ("get", {"Value": "a"})], INVALID),
        ([("put a", {}), ("cas b a", YES), ("get", {"Value": "a"})], INVALID),
        ([("put a", {}), ("cas b a", YES), ("get", {"Value": "b"})], VALID),
        ([("put a", {}), ("cas b c", NO), ("get", {"Value": "a"})], VALID),
        ([("put a", {}), ("cas b a", {"Success": True}), ("get", {"Value": "a"})], INVALID),
        ([("put a", {}), ("delete", YES), ("get", {"Value": "a"})], INVALID),
        ([("put a", {}), ("put b", {"Err": "timeout"}), ("cas c a", YES), ("get", {"Value": "c"})], VALID),
        ([("put a", {}), ("put b", {}), ("get", {"Value": "a", **YES})], INVALID),
        ([("put a", {"Value": "", **NO}), ("cas b a", {"Value": "", **YES}), ("get", {"Value": "a", **NO})], INVALID),
        ([("put a", {"Value": "", **NO}), ("cas b a", {"Value": "", **YES}), ("get", {"Value": "b", **NO})], VALID),
        ([("put a", NO), ("put b", NO), ("get", {"Value": "a", **YES})], UNKNOWN),
        ([("put a", None), ("remove b", False), ("get", "a")], VALID),
        ([("put a", None), ("delete b", False), ("get", "a")], VALID),
        ([("put a", None), ("delete b", 0), ("get", "a")], VALID),
        ([("put a", None), ("delete b", {"Applied": False}), ("get", "a")], VALID),
        ([("put a", None), ("remove b", False), ("remove", True), ("get", None)], VALID),
        ([("put a", None), ("remove a", True), ("get", None)], VALID),
        ([("put a", None), ("remove a", True), ("get", "a")], INVALID),
        ([("put a", None), ("remove b", True), ("get", None)], INVALID),
        ([("put a", None), ("remove a", False), ("get", "a")], INVALID),
        ([("put a", None), ("delete", False), ("get", "a")], INVALID),
    ],
    ids=str,
)
def test_the_meaning_of_a_result(check, steps, status):
    assert check(as_porcupine(*steps)) == status


@pytest.mark.parametrize("checker", ["set-full", "g-set", "linearizable-set"])
@pytest.mark.parametrize(("last", "status"), [([1], VALID), ([], INVALID), (None, INVALID)])
def test_null_is_the_empty_set(check, checker, last, status):
    rows = as_events(("read", None, None), ("add", 1, 1), ("read", None, [1]), ("read", None, last))
    assert check(rows, "--checker", checker) == status


@pytest.mark.parametrize(
    ("script", "level", "status"),
    [
        ("wx1; wx2; rx1", "read-uncommitted", VALID),
        ("wx1; wx2; rx2 rx1", "read-committed", VALID),
        ("wx1; wx2; rx2 rx9", "read-committed", INVALID),
        ("wx1; wx2 wx3; rx1 rx2", "read-committed", INVALID),
        ("wx1 ry2; wy2 rx1", "read-committed", INVALID),
        ("wx1 ry2; wy2 rx1", "read-uncommitted", VALID),
        ("wx1; wx2 rx9", "read-committed", UNKNOWN),
        ("wx1; wx2; rx2", "snapshot-isolation", VALID),
        ("wx1; wx2; rx1", "strict-serializable", UNKNOWN),
    ],
)
def test_levels_of_histories_that_are_too_long_for_a_search(check, monkeypatch, script, level, status):
    monkeypatch.setattr(elle, "MOST", 1)
    transactions = [[[f, key, int(value)] for f, key, value in text.split()] for text in script.split(";")]
    assert (
        check(as_events(*(("txn", steps, steps) for steps in transactions)), "--level", level, "--initial=null")
        == status
    )


@pytest.mark.parametrize("option", ["--skew-ms=1", "--level=causal"])
def test_no_verdict_ignores_an_option_that_may_excuse_it(check, capsys, option):
    assert check(as_events(("add", 1, 1), ("read", None, [1])), option) == VALID
    assert "has no effect" in capsys.readouterr().err
    assert check(as_events(("add", 1, 1), ("read", None, [])), option) == REFUSED


@pytest.mark.parametrize(("suffix", "module"), [("xz", lzma), ("bz2", bz2), ("zst", zstandard)])
def test_a_folder_of_packed_histories(tmp_path, suffix, module):
    folder = tmp_path / "test" / "1"
    folder.mkdir(parents=True)
    rows = as_events(("add", 1, 1), ("read", None, []))
    (folder / f"history.json.{suffix}").write_bytes(module.compress(json.dumps(rows).encode()))
    assert main(["check", str(tmp_path)]) == INVALID


def test_typed_files_with_a_byte_order_mark(tmp_path):
    (tmp_path / "faults.toml").write_text('[[fault]]\r\nname = "halves"\r\nstart = 0\r\nstop = 2\r\n', "utf-8-sig")
    (fault,) = plan_faults(str(tmp_path / "faults.toml"), fault_kind, 30)
    assert (fault.name, fault.start_s, fault.stop_s) == ("halves", 0, 2)

    (tmp_path / "a.csv").write_text("client,op,colour,start,end\na,write,1,1,2\na,read,1,3,4\n")
    (tmp_path / "a.csv.read").write_text("value=colour\r\n", "utf-8-sig")
    assert main(["check", str(tmp_path / "a.csv")]) == VALID


def test_the_ends_of_a_link_are_not_dropped_from_a_misspelt_table(tmp_path):
    path = tmp_path / "sites.toml"
    path.write_text('[[site]]\nnodes = 3\nclients = 1\n[links]\nfrom = "n1"\nto = "n2"\nlatency = "5ms"\n')
    with pytest.raises(InputError, match="unknown 'from'"):
        place_file(path, transparent=False)


def test_a_pasted_space_is_named(tmp_path):
    (tmp_path / "faults.toml").write_text('[[fault]]\nname =\u00a0"halves"\n', "utf-8")
    with pytest.raises(InputError, match=r"line 2.*no-break space"):
        plan_faults(str(tmp_path / "faults.toml"), fault_kind, 30)
