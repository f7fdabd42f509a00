"""A finding is held against the known bugs: by symptom, version, and the messages that had to come again."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from raftmon.driver.analysis.anomalies.known_bugs import STALE_READ, recognize, symptoms_of_schedule
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.testing.stepping.executor import ScheduleResult
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages.replay import steps_of
from raftmon.driver.tools.search.messages.scenario_file import format_scenario
from raftmon.driver.tools.search.messages.systems import SEARCHED

EXAMPLES = Path(__file__).parents[4] / "examples"

STALE = "on key 's1', process 4's read -> 1 was stale: process 3's write 2 had ended before it began"
COPIED = ["do read n1", "again n3 n1 MsgReadIndex e1 r1"]


def known_as(system: str, server: str, anomaly: str, steps: list[str]) -> str | None:
    matches = recognize(symptoms_of_schedule(system, server, anomaly, steps))
    return matches[0].name if matches else None


def keep_schedule(trace: list[str], subject: Subject, file: Path) -> None:
    file.write_text(format_scenario(ScheduleResult(COPIED, trace), STALE, subject, "Found.", file.parent))


@pytest.mark.parametrize(
    ("server", "steps", "bug"),
    [
        ("etcd@3.5.16", COPIED, "etcd-copied-read"),
        ("etcd@3.5.16", [*COPIED, "wait"], "etcd-copied-read"),
        ("etcd@3.7.4", COPIED, None),
        ("etcd@3.5.16", ["do read n1"], None),
        ("etcd@3.5.16", ["do read n3", "wait"], "etcd-21399"),
        ("etcd@3.5.30", ["do read n3", "wait"], None),
    ],
)
def test_a_stale_read(server: str, steps: list[str], bug: str | None) -> None:
    assert known_as("etcd", server, STALE_READ, steps) == bug


def test_a_late_heartbeat_of_nats() -> None:
    in_order = ["do write n2", "give n1 n2 MsgHeartbeat t0 i1", "give n1 n2 MsgApp t0 i1 e1", "kill n1"]
    late = [in_order[0], *in_order[2:0:-1], in_order[3]]
    assert known_as("nats", "nats@2.10.27", STALE_READ, late) == "nats-late-heartbeat"
    assert known_as("nats", "nats@2.9.10", STALE_READ, late) is None
    assert known_as("nats", "nats@2.10.27", STALE_READ, in_order) is None


def test_another_symptom_is_new() -> None:
    assert known_as("etcd", "etcd@3.5.16", "", COPIED) is None


def test_a_found_schedule_is_a_scenario_file(tmp_path: Path) -> None:
    file = tmp_path / "found.py"
    keep_schedule(["", "n1 reads 1"], Subject("etcd", "etcd@3.5.16", {"heartbeat_ms": 5}), file)
    loaded = load_scenario(str(file))
    assert loaded.scenario.affected == ("etcd@3.5.16",)
    assert loaded.scenario.options == {**SEARCHED["etcd"].options, "heartbeat_ms": 5}
    assert loaded.scenario.seen == STALE


def test_one_of_an_own_system_names_its_files_from_where_it_lies(tmp_path: Path) -> None:
    shutil.copy(EXAMPLES / "systems/toy_system.py", tmp_path / "mine.py")
    shutil.copy(EXAMPLES / "codecs/my_codec.py", tmp_path / "codec.py")
    subject = Subject(f"{tmp_path}/mine.py", codecs=(f"{tmp_path}/codec.py",))
    file = tmp_path / "found.py"
    keep_schedule(["", ""], subject, file)
    assert "system='./mine.py'" in file.read_text()
    scenario = load_scenario(str(file)).scenario
    assert (scenario.system, scenario.codecs) == (subject.system, subject.codecs)
    assert steps_of(str(file)).subject == subject
