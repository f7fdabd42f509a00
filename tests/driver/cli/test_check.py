"""``raftmon check`` and ``raftmon convert`` as users call them."""

import json
import zipfile
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.storage.run_folder import RunFolder
from tests.support import shared

CORPUS = Path(__file__).parents[1] / "histories" / "corpus"
SHARED = shared.SHARED / "histories"


def test_a_file_gives_an_object_with_its_verdict(capsys):
    assert main(["check", str(CORPUS / "stale.jsonl"), "--json"]) == 1
    said = json.loads(capsys.readouterr().out)
    assert said["valid"] == "invalid"
    assert said["seconds"] > 0
    assert said["checkers"]["assumptions"]["valid"] == "valid"
    found = said["checkers"]["register"]["counterexample"]
    assert [operation["f"] for operation in found["operations"]] == ["write", "read"]
    assert "saw the initial value" in found["sentence"]


def test_a_folder_gives_one_verdict_a_file_and_passes_over_the_rest(tmp_path, capsys):
    for name in ("plain.jsonl", "stale.jsonl", "empty.jsonl", "jepsen.log"):
        (tmp_path / name).write_bytes((CORPUS / name).read_bytes())
    (tmp_path / "notes.txt").write_text("nothing of ours\n")
    assert main(["check", str(tmp_path), "--json"]) == 1
    captured = capsys.readouterr()
    assert json.loads(captured.out) == {
        "empty.jsonl": "unknown",
        "jepsen.log": "valid",
        "plain.jsonl": "valid",
        "stale.jsonl": "invalid",
    }
    assert "notes.txt" in captured.err


@pytest.mark.parametrize("names", [["history.edn"], ["test/history.edn", "test/history.txt", "test/jepsen.log"]])
def test_a_zip_with_one_history_is_read(tmp_path, names, capsys):
    with zipfile.ZipFile(tmp_path / "mine.zip", "w") as archive:
        for name in names:
            archive.writestr(name, (CORPUS / "vector.edn").read_bytes() if name.endswith("edn") else b"x")
    alone, packed = (main(["check", str(path)]) for path in (CORPUS / "vector.edn", tmp_path / "mine.zip"))
    assert alone == packed
    assert "read as edn" in capsys.readouterr().out


def test_the_histories_of_folders_below_are_judged_where_none_lies_in_the_folder_itself(tmp_path, capsys):
    for name, source in (("a/20260101", "plain.jsonl"), ("b/20260102", "stale.jsonl")):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "history.jsonl").write_bytes((CORPUS / source).read_bytes())
    (tmp_path / "latest").symlink_to("b/20260102")
    (tmp_path / "notes.txt").write_text("nothing of ours\n")
    assert main(["check", str(tmp_path), "--json"]) == 1
    assert json.loads(capsys.readouterr().out) == {"a/20260101": "valid", "b/20260102": "invalid"}


def test_a_folder_without_histories_is_bad_input(tmp_path, capsys):
    assert main(["check", str(tmp_path)]) == 64
    assert "there is no history in" in capsys.readouterr().err


@pytest.mark.slow
@shared.needs_shared
def test_all_shared_jepsen_histories_are_judged_rightly(capsys):
    folder = SHARED / "jepsen-etcd"
    assert main(["check", "--format", "jepsen-log", str(folder), "--json"]) == 1
    assert json.loads(capsys.readouterr().out) == json.loads((folder / "verdicts.json").read_text())


@shared.needs_shared
@pytest.mark.parametrize(("name", "status"), [("c01-bad", 1), ("c01-ok", 0), ("c10-bad", 1), ("c10-ok", 0)])
def test_all_shared_append_histories_are_judged_rightly(name, status, capsys):
    assert main(["check", str(SHARED / "append-kv" / f"{name}.txt")]) == status


def test_a_checker_can_be_chosen(capsys):
    assert main(["check", str(CORPUS / "plain.jsonl"), "--checker", "linearizable-cas-register", "--json"]) == 0
    assert set(json.loads(capsys.readouterr().out)["checkers"]) == {"assumptions", "linearizable-cas-register"}


def test_the_newest_run_is_judged_where_nothing_is_named(tmp_path, capsys, monkeypatch):
    run = tmp_path / "store" / "etcd" / "20260101T000000Z"
    run.mkdir(parents=True)
    (run / "history.jsonl").write_bytes((CORPUS / "plain.jsonl").read_bytes())
    (run / "config.json").write_text('{"config": {"workload": "register"}}')
    (tmp_path / "store" / "latest").symlink_to("etcd/20260101T000000Z")
    monkeypatch.chdir(tmp_path)
    assert main(["check"]) == 0
    assert "verdict: valid" in capsys.readouterr().out
    monkeypatch.chdir(run)
    assert main(["check", "."]) == 0


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["no/such.jsonl"], "there is no file or folder no/such.jsonl"),
        (["{}/plain.jsonl", "--format", "yaml"], "unknown format 'yaml'"),
        (["{}/plain.jsonl", "--checker", "nonsense"], "unknown checker 'nonsense'"),
        (["{}/plain.jsonl", "--timeout", "0"], "must be more than 0"),
        (["{}/expected.json"], "it contains no history events"),
        (["{}", "--html", "x.html"], "--html draws one history"),
    ],
)
def test_bad_input_is_one_sentence_and_64(words, sentence, capsys):
    assert main(["check", *(word.format(CORPUS) for word in words)]) == 64
    assert sentence in capsys.readouterr().err


def test_a_corrupt_line_is_told_with_its_number_and_leaves_the_verdict_unknown(capsys):
    assert main(["check", str(CORPUS / "corrupt-line.jsonl")]) == 2
    assert "line 3: no JSON" in capsys.readouterr().out


def test_a_page_is_drawn_where_it_is_asked_for(tmp_path, capsys):
    target = tmp_path / "page.html"
    assert main(["check", str(CORPUS / "stale.jsonl"), "--html", str(target)]) == 1
    assert "<html" in target.read_text()


def test_a_history_is_converted_and_judged_the_same(tmp_path, capsys):
    assert main(["convert", str(CORPUS / "stale.jsonl"), str(tmp_path / "h.edn.gz")]) == 0
    assert "2 operations" not in capsys.readouterr().out
    assert main(["check", str(tmp_path / "h.edn.gz")]) == 1
    assert main(["convert", str(tmp_path / "h.edn.gz"), str(tmp_path / "h.jsonl")]) == 0
    assert main(["check", str(tmp_path / "h.jsonl")]) == 1


def test_converting_tells_what_was_wrong(tmp_path, capsys):
    assert main(["convert", str(CORPUS / "corrupt-line.jsonl"), str(tmp_path / "h.jsonl")]) == 0
    assert "line 3" in capsys.readouterr().err
    assert main(["convert", str(CORPUS / "plain.jsonl"), str(tmp_path / "h.yaml")]) == 64


def test_a_runs_folder_without_a_history_is_bad_input(tmp_path, capsys):
    (tmp_path / "config.json").write_text("{}")
    (tmp_path / "monitor.log").write_text("")
    assert main(["check", str(tmp_path)]) == 64
    assert "holds no history.jsonl" in capsys.readouterr().err


def test_a_page_and_a_converted_history_replace_nobody_s_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    history = tmp_path / "history.jsonl"
    history.write_bytes((CORPUS / "stale.jsonl").read_bytes())
    (tmp_path / "link.jsonl").symlink_to(history)
    notes = tmp_path / "notes.txt"
    notes.write_text("mine")
    for words, sentence in (
        (["check", str(history), "--html", str(history)], "is there already and is no page"),
        (["check", str(history), "--html", str(notes)], "notes.txt is there already and is no page"),
        (["convert", str(history), str(tmp_path / "link.jsonl")], "is the file that is read"),
    ):
        assert main(words) == 64
        assert sentence in capsys.readouterr().err
    assert history.read_bytes() == (CORPUS / "stale.jsonl").read_bytes()
    assert notes.read_text() == "mine"
    for _ in range(2):  # a page of ours is replaced
        assert main(["check", str(history), "--html", str(tmp_path / "page.html")]) == 1


def test_a_typing_error_in_an_operation_is_told_and_small_times_are_the_files_own(tmp_path, capsys):
    lines = ["client,op,value,start,end,status", "a,write,1,10,20,ok", "a,write,2,40,50,ok", "b,read,1,80,90,ok"]
    path = tmp_path / "by-hand.csv"
    path.write_text("\n".join([*lines, "c,reed,2,95,99,ok"]))
    assert main(["check", str(path)]) == 2
    said = capsys.readouterr()
    assert "did you mean read by reed?" in said.out
    assert "correct the operation's name" in said.out + said.err
    path.write_text("\n".join(lines))
    assert main(["check", str(path)]) == 1
    assert "read -> 1 (80 to 90) was stale" in capsys.readouterr().out


def test_the_space_of_a_killed_run_is_freed_and_that_of_a_running_one_is_not(tmp_path):
    folder = RunFolder.create(tmp_path, "killed")
    log = folder.path / "nodes" / "wal"
    content = b"entry" + bytes(8 << 20)
    log.write_bytes(content)
    allocated = log.stat().st_blocks
    command = ["check", str(folder.path)]

    main(command)
    assert log.stat().st_blocks == allocated

    del folder  # as the end of its process releases it
    main(command)
    assert log.stat().st_blocks < allocated / 10
    assert log.read_bytes() == content
