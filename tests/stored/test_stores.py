"""What earlier releases stored opens whole, with the verdicts that it had."""

from __future__ import annotations

import contextlib
import gzip
import json
import shutil
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from raftmon.driver.analysis.account.reading import open_newest_messages
from raftmon.driver.analysis.report.message_list import pack_messages
from raftmon.driver.cli import main
from raftmon.driver.storage.index import select_runs
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import find_run
from raftmon.driver.tools.search.corpus import Corpus
from raftmon.driver.tools.search.faults.generator import Schedule
from raftmon.driver.tools.trials.ledger import Ledger
from raftmon.monitor.raft.database.query import Filter, select_messages
from raftmon.monitor.raft.database.store import open_store
from raftmon.setup.util.grouping import group_pairs
from tests.driver.analysis.report.failover import unpack_column
from tests.stored.samples import RELEASES, list_stored, unpacked

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module", params=RELEASES)
def kept(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[str, Path]:
    return request.param, unpacked(request.param, tmp_path_factory.mktemp(request.param))


@pytest.fixture
def raftmon(kept: tuple[str, Path], capsys: pytest.CaptureFixture[str]) -> Callable[[str], tuple[int, str]]:
    """A command on the store: its exit status and what it printed."""

    def call(line: str) -> tuple[int, str]:
        command, *words = line.split()
        status = main([command, "--store", str(kept[1]), *words])
        return status, capsys.readouterr().out

    return call


def test_every_run_is_listed_found_and_judged_as_it_was(
    kept: tuple[str, Path], raftmon: Callable[[str], tuple[int, str]]
) -> None:
    runs = {run["name"]: run for run in select_runs(kept[1])}
    assert set(runs) == {"etcd-kill", "memory-lies"}
    for name, run in runs.items():
        recorded = json.loads(Path(run["path"], "results.json").read_text())
        assert find_run(name, kept[1]).path == Path(run["path"])
        assert run["verdict"] == recorded["valid"] == {"etcd-kill": "valid", "memory-lies": "invalid"}[name]
        status, said = raftmon(f"check {name}")
        assert status == (0 if name == "etcd-kill" else 1)
        assert said.splitlines()[-1].startswith(f"verdict: {run['verdict']}")


@pytest.mark.parametrize(
    ("release", "name", "operations", "messages"),
    [("fff93d7", "etcd-kill", 209, 1522), ("fff93d7", "etcd-client", 12, 184), ("68d00a8", "etcd-kill", 209, 1568)],
)
def test_a_run_with_its_captures_opens_whole(release, name, operations, messages, tmp_path, capsys):
    shutil.unpack_archive(Path(__file__).with_name("released") / release / "runs.tar.xz", tmp_path)
    assert main(["check", "--store", str(tmp_path), name]) == 0
    assert f"{operations} operations" in capsys.readouterr().out
    assert main(["messages", "--store", str(tmp_path), name, "--stats", "--format", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["messages"] == messages


def test_every_message_is_there(kept: tuple[str, Path]) -> None:
    then = json.loads((kept[1] / "outputs" / "statistics.json").read_text())
    record = open_store(find_run("etcd-kill", kept[1]).path / "messages.sqlite")
    assert record.execute("SELECT COUNT(*) FROM messages").fetchone()[0] == then["messages"] > 0
    record.close()


@pytest.mark.parametrize(
    "kept", [release for release in RELEASES if "sweep/ledger.sqlite" in list_stored(release)], indirect=True
)
def test_a_sweep_and_an_exploration_go_on(kept: tuple[str, Path], tmp_path: Path) -> None:
    _, store = kept
    shutil.copytree(store, tmp_path / "store")
    assert main(["sweep", "--store", str(tmp_path / "store"), "--name", "sweep", "--resume"]) == 0
    corpus = Corpus.open(tmp_path / "store" / "explore", Schedule.reader(1.0))
    assert corpus.states
    assert {one.schedule.text.partition("@")[0] for one in corpus.kept} == {"kill-leader"}


def test_the_kept_messages_of_format_3_open_whole(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "messages.sqlite"
    path.write_bytes(gzip.decompress((Path(__file__).with_name("formats") / "messages-3.sqlite.gz").read_bytes()))
    assert main(["messages", str(path), "--stats", "--json"]) == 0
    statistics = json.loads(capsys.readouterr().out)
    assert statistics["messages"] == 634
    assert statistics["losses"].items() >= {"lost": 7, "late": 6, "unknown": 0, "copies": 10, "forged": 1}.items()


def test_the_kept_messages_of_format_4_name_the_rules_that_changed_them(tmp_path: Path) -> None:
    path = tmp_path / "messages.sqlite"
    path.write_bytes(gzip.decompress((Path(__file__).with_name("formats") / "messages-4.sqlite.gz").read_bytes()))
    messages = Recording.open(path).messages
    assert messages.execute("SELECT count(*) FROM messages").fetchone()[0] == 917
    assert dict(messages.execute("SELECT message, rule FROM rewrites").fetchall()) == {505: "r1", 506: "r3"}
    assert dict(messages.execute("SELECT kind, rule FROM forged").fetchall()) == {"MsgTimeoutNow": "r2"}
    assert [row["id"] for row in select_messages(messages, Filter("rule in (r1, r3)"))] == [505, 506]


@pytest.mark.parametrize("number", [3, 4, 5])
def test_the_page_has_every_stored_copy_of_an_entry(tmp_path: Path, number: int) -> None:
    path = tmp_path / "messages.sqlite"
    path.write_bytes(
        gzip.decompress((Path(__file__).with_name("formats") / f"messages-{number}.sqlite.gz").read_bytes())
    )
    packed = pack_messages(Recording.open(path), 0)
    keys = group_pairs(zip(*(unpack_column(packed["entries"], name) for name in ("entry", "key")), strict=True))
    runs = zip(*(unpack_column(packed["runs"], name) for name in ("message", "first_entry", "last_entry")), strict=True)

    shown = [(message, key) for message, first, last in runs for entry in range(first, last + 1) for key in keys[entry]]
    with contextlib.closing(sqlite3.connect(path)) as stored:
        assert shown == stored.execute("SELECT message, key FROM entries ORDER BY message, position, part").fetchall()
    assert len(shown) > 50
    assert open_newest_messages(Recording.open(path)).execute("SELECT count(*) FROM entries").fetchone()[0] == len(
        shown
    )


def test_the_kept_messages_of_format_5_have_each_rule_and_each_copy(tmp_path: Path) -> None:
    path = tmp_path / "messages.sqlite"
    path.write_bytes(gzip.decompress((Path(__file__).with_name("formats") / "messages-5.sqlite.gz").read_bytes()))
    messages = Recording.open(path).messages
    by_rule = dict(messages.execute("SELECT rules, count(*) FROM messages GROUP BY 1").fetchall())
    assert by_rule == {None: 528, "r1": 20, "r2": 1, "r3": 11}
    assert len(list(select_messages(messages, Filter("rule = r1 and op = noop")))) == 20


@pytest.mark.parametrize("number", [2, 3, 4, 5, 6])
def test_the_kept_ledger_of_each_format_opens_whole(tmp_path: Path, number: int) -> None:
    path = Path(shutil.copy(Path(__file__).with_name("formats") / f"ledger-{number}.sqlite", tmp_path))
    with contextlib.closing(Ledger(path)) as ledger:
        ((cell, row),) = ledger.read_entries()
    assert (cell.system, row.verdict, row.outage_at_least) == ("memory", "valid", False)
