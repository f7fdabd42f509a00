"""What released mains offered is offered still: arguments, functions, classes, words, rules and command lines."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.cli.commands import COMMANDS
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import calls_digest
from raftmon.driver.run.replay import replayed
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.driver.testing import plugin
from raftmon.driver.workloads.registry import workload
from raftmon.monitor.message_rules.triggers import parse_trigger, split_waiting
from raftmon.monitor.rules.language import parse_rule
from tests.promises import surface
from tests.promises.difference import gone
from tests.promises.kept import RELEASES, reasons_missing, stale_reasons, surface_of

PARSERS = surface.parsers()


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.mark.usefixtures("by_old_names")
def test_nothing_is_gone_without_a_reason(release: str) -> None:
    old = surface_of(release)
    modules = {name: surface.module(name, names) for name, names in old["modules"].items()}
    new = {
        "commands": {name: surface.command(PARSERS[name]) for name in COMMANDS},
        "modules": modules,
        "pytest": surface.fixtures(plugin),
        "words": surface.words(),
    }
    lines = list(gone({section: old[section] for section in new}, new))
    assert reasons_missing(release, lines) == []
    assert stale_reasons(release, lines, new) == []


def test_documented_rules_and_command_lines_are_understood(release: str) -> None:
    old = surface_of(release)
    for line in old["rules"]:
        trigger, rule = split_waiting(line) or ("", line)
        assert parse_rule(rule)
        if trigger:
            assert parse_trigger(trigger, ("n1", "n2", "n3"))
    assert [line for line in old["command lines"] if not surface.is_understood(line, PARSERS)] == []


def test_a_replay_asks_what_the_recorded_run_asked(release: str, tmp_path: Path) -> None:
    def asked(name: str, recorded: dict[str, Any]) -> str:
        run = RunFolder.create(tmp_path, name)
        run.save(CONFIG, {"config": RunConfig(workload=name).to_json()})
        run.save("plan.json", {"workload": recorded["parameters"]})
        return calls_digest(workload(name, replayed(run, trusted=False).workload_parameters()), "1", 5)

    calls = surface_of(release)["calls"]
    others = [f"calls > {name}: others" for name, one in calls.items() if asked(name, one) != one["sha256"]]
    assert reasons_missing(release, others) == []


def test_modules_that_a_page_names_by_path_are_promised():
    page = "See `driver/workloads/base.py`, [a codec](../adapters/etcd/codec/__init__.py) and your driver/mine.py."
    found = surface.modules_named_by_path([page], Path(__file__).parents[2])
    assert found == ["raftmon.adapters.etcd.codec", "raftmon.driver.workloads.base"]


PROTOCOL = {"implemented by users": True, "connect": ["node", "timeout_s"]}


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        ({"--seed": {"takes": 1}}, {"--sed": {"takes": 1}}, "--seed: gone"),
        ({"--seed": {"takes": 1}}, {"--seed": {"takes": 0}}, "--seed > takes: 1 became 0"),
        ({"modules": {"f": ["a", "b=1"]}}, {"modules": {"f": ["a", "b=2"]}}, "modules > f: b=1 became 2"),
        ({"modules": {"f": ["a", "b"]}}, {"modules": {"f": ["b", "a"]}}, "modules > f: a is not argument 1 any more"),
        ({"modules": {"f": ["a"]}}, {"modules": {"f": ["a", ":b"]}}, "modules > f: older calls do not give b"),
        ({"modules": {"f": ["a", ":b"]}}, {"modules": {"f": ["a"]}}, "modules > f: b is gone"),
        (
            {"modules": {"P": PROTOCOL}},
            {"modules": {"P": PROTOCOL | {"connect": ["node", "timeout_s", "topology=None"]}}},
            "modules > P > connect: older classes do not take topology",
        ),
        (
            {"modules": {"P": PROTOCOL}},
            {"modules": {"P": PROTOCOL | {"more": []}}},
            "modules > P > more: older classes",
        ),
    ],
)
def test_a_break_is_seen(old: dict[str, Any], new: dict[str, Any], line: str) -> None:
    (found, *_) = gone(old, new)
    assert found.startswith(line)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({"modules": {"f": ["a"]}}, {"modules": {"f": ["a", "b=1", ":c=2"], "g": []}}),
        ({"modules": {"f": ["a", ":b=1"]}}, {"modules": {"f": ["a", "**named"]}}),
        ({"--seed": {"takes": "?"}}, {"--seed": {"takes": "*"}, "--more": {"takes": 1}}),
        ({"--seed": {"takes": 1, "choices": ["a"]}}, {"--seed": {"takes": 1, "choices": ["a", "b"]}}),
    ],
)
def test_what_is_more_is_no_break(old: dict[str, Any], new: dict[str, Any]) -> None:
    assert list(gone(old, new)) == []
