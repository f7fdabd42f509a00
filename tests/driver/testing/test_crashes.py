"""A crash is shown with the server's last error and its log. A known crash of a removed member fails no test."""

from types import SimpleNamespace

import pytest

from raftmon.driver.cli import main
from raftmon.driver.run.cluster import lifecycle
from raftmon.driver.run.cluster.tmpfs import nodes_in_memory
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.fixtures import observed_cluster
from raftmon.setup.errors import InputError
from tests.driver.analysis.verdict.test_verdict_assembly import Run
from tests.driver.run.cluster import simulation as simulation_module
from tests.driver.run.conftest import simulation, virtual_time  # noqa: F401
from tests.driver.testing.test_offered_commands import read_pages

PANIC = "panic: failed to find local ID in cluster members"


@pytest.mark.slow
def test_every_view_shows_a_crash_during_a_fault(tmp_path, monkeypatch, capsys):
    def crash_instead_of_kill(events):
        (kill,) = (event for event in events if event["event"] == "node killed")
        kill.update(event="node died", exit_code=2, last_word=PANIC, log="n3/stdout.log")

    monkeypatch.chdir(tmp_path)
    run = Run(tmp_path / "store")
    assert main(["explain", "--findings"]) == 0
    assert "cause: raftmon injected" in capsys.readouterr().out

    run.edit("events.jsonl", crash_instead_of_kill)
    views = read_pages(run.folder, "report")
    for command in ("explain", "check", "timeline"):
        main([command, str(run.folder.path)])
        views.append(capsys.readouterr().out)
    for view in views:
        assert f"n3 ended with exit code 2: {PANIC} (log: store/{run.folder.title}/nodes/n3/stdout.log)" in view
        assert "cause: raftmon injected" not in view.lower()


@pytest.mark.parametrize(
    ("last_word", "members", "is_replaced", "counts"),
    [
        (PANIC, ["n1", "n2"], False, False),
        (PANIC, ["n1", "n2", "n3"], True, False),
        (PANIC, ["n1", "n2", "n3"], False, True),
        ("panic: something else", ["n1", "n2"], True, True),
    ],
)
def test_only_the_known_crash_of_a_removed_member_is_borne(
    request, monkeypatch, last_word, members, is_replaced, counts
):
    monkeypatch.setattr(simulation_module, "Cluster", observed_cluster.ObservedCluster)
    monkeypatch.setattr(lifecycle, "_REMOVAL_S", 0)
    monkeypatch.setattr(lifecycle, "capability", lambda *_: SimpleNamespace(members=lambda *_: members))
    world = request.getfixturevalue("simulation")
    cluster = world.start(system="etcd")
    log = cluster.node_processes["n3"].log
    with log.open("a") as file:
        print(last_word, file=file)
    world.crash("n3")
    if is_replaced:
        cluster.start_fresh("n3", members)

    assert bool(cluster.crashes()) == counts
    assert [bug.name for bug, _ in cluster.take_parting_crashes()] == ([] if counts else ["etcd-21966"])
    (sentence,) = list_crashes(Recording(cluster.folder))
    assert sentence.endswith(f"{last_word} (log: {log})")
    assert last_word in log.read_text()


@pytest.mark.parametrize("is_named", [True, False])
def test_a_log_that_an_error_names_is_kept(tmp_path, is_named):
    folder = RunFolder.create(tmp_path, "refused")
    log = folder.path / "nodes/stdout.log"
    try:
        with nodes_in_memory(folder):
            log.write_text("no such flag")
            raise InputError(f"the log is {log}" if is_named else "no such node")
    except InputError as error:
        folder.remove_unless_named(error)
    assert log.exists() == is_named
