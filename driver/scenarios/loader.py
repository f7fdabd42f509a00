"""Scenarios with their programs: ours by name, a user's from a ``.py`` file."""

from __future__ import annotations

import enum
import importlib
import importlib.util
import pkgutil
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import ModuleType
from typing import Any

from raftmon import adapters
from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.analysis.anomalies.known_bugs import known_bugs_of
from raftmon.driver.scenarios.scenario import Scenario, as_name
from raftmon.driver.scenarios.stage import Stage
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.loader import load_module
from raftmon.setup.plugins.names import by_name
from raftmon.setup.plugins.registry import is_file, unknown, whole_path
from raftmon.setup.util.mechanisms import DEFAULT_PEERS, Peers, check_peers

AFFECTED = "affected"
CONTROL = "control"
Play = Callable[[Stage], str | None]
_SAVED_SCENARIO = re.compile(r"Shrunk from |Found by raftmon |Written by raftmon step")


class AttemptOutcome(enum.StrEnum):
    """The result of an attempt."""

    SHOWN = "shown"
    NOT_SHOWN = "not shown"
    NOT_SET_UP = "could not be set up"


@dataclass(frozen=True, slots=True)
class LoadedScenario:
    """A scenario and its program; ``where`` loads it again in another process.

    ``data`` are the variables of its module. ``folder`` is that of a user's file.
    """

    scenario: Scenario
    play: Play
    where: str
    data: Mapping[str, Any] = field(default_factory=dict, repr=False)
    folder: Path | None = None

    @property
    def affected(self) -> str:
        """Return the version to show the bug on by default. A system without versions has its own name instead."""
        scenario = self.scenario
        return scenario.affected[0] if scenario.affected else _plain_name(scenario.system)

    @property
    def peers(self) -> Peers:
        """Return what the other nodes see of the kills that do not choose."""
        return self.scenario.peers or DEFAULT_PEERS

    def server(self, version: str) -> str | None:
        """Return the server of a ``version``, as ``raftmon servers`` takes it. None for a user's own system."""
        is_users_system = is_file(self.scenario.system) and version == _plain_name(self.scenario.system)
        return None if is_users_system else version


def _plain_name(system: str) -> str:
    """``redis_sentinel`` of ``./redis_sentinel.py``."""
    return system.rsplit("/", 1)[-1].partition(".py")[0].removesuffix(".toml")


def _read_module(module: ModuleType, where: str, name: str, system: str = "") -> LoadedScenario:
    """Return the ``SCENARIO`` and ``play`` of a module. Raises InputError if they are missing or inconsistent.

    ``where`` is the module's name or path. ``name`` and ``system`` are defaults for the scenario's fields.
    """
    data = vars(module)
    scenario = data.get("SCENARIO")
    default_play = _make_default_play(data) if "PROGRAM" in data else None
    play = data.get("play", default_play)

    if not isinstance(scenario, Scenario) or not callable(play):
        raise InputError(f"{where} is not a scenario: it needs SCENARIO = Scenario(...) and def play(stage)")
    if bool(scenario.fixed_in) != bool(scenario.fixed_source) or not isinstance(scenario.fixed_in, tuple | list):
        raise InputError(
            f"{where}: fixed_in is a tuple of releases, and fixed_source the address where the project says so: give "
            "both or neither"
        )
    if not (scenario.system or system):
        raise InputError(f"{where} names no system: write Scenario(system=...)")

    peers = check_peers(where, scenario.peers or find_scenario_peers(module.__doc__ or ""))
    scenario = _add_catalog_entry(replace(scenario, peers=peers), as_name(name), system)
    return LoadedScenario(_fill_in_defaults(scenario, name, system), play, where, data)


def _add_catalog_entry(scenario: Scenario, name: str, system: str) -> Scenario:
    """Return the scenario with what the system's catalog knows about its bug."""
    for bug in known_bugs_of(system):
        if bug.name == name:
            fixed_in = tuple(bug.fixed_in)
            return replace(scenario, title=bug.title, report=bug.link, fixed_in=fixed_in, fixed_source=bug.fixed_source)
    return scenario


def _fill_in_defaults(scenario: Scenario, name: str, system: str) -> Scenario:
    """Return the scenario with defaults for its empty fields, and with all its links collected in ``sources``."""
    kind = SYSTEMS.get(scenario.system or system)
    promises_page = ""  # where the system documents its guarantees
    if scenario.promise and kind and kind.promised:
        promises_page = kind.promised.source

    links = (scenario.report, scenario.related_report, scenario.proposed_fix, *scenario.sources)
    unique_links = tuple(dict.fromkeys(link for link in links if link))
    return replace(
        scenario,
        sources=unique_links,
        name=scenario.name or as_name(name),
        system=scenario.system or system,
        promise_source=scenario.promise_source or promises_page,
    )


def _make_default_play(data: Mapping[str, Any]) -> Play:
    """Return ``play`` for a module that has none, but a program over the server's API (docs/search.md)."""

    def play(stage: Stage) -> str | None:
        """Execute the module's ``PROGRAM``. A control that differs by its steps has those in ``CONTROL``."""
        control_program = data["CONTROL"] if stage.scenario.control_without else None
        play_program = by_name("raftmon.scenario:play_program")
        anomaly: str | None = play_program(stage, data["PROGRAM"], control_program)
        return anomaly

    return play


def _list_bug_modules(only: str) -> Iterator[str]:
    """Yield the names of the modules in each system's folder ``bugs``, or ``only`` in one's."""
    for system in pkgutil.iter_modules(adapters.__path__, f"{adapters.__name__}."):
        is_wanted = system.ispkg and only in ("", system.name.rpartition(".")[2])
        spec = importlib.util.find_spec(f"{system.name}.bugs") if is_wanted else None
        if spec is not None:
            for module in pkgutil.iter_modules(spec.submodule_search_locations, prefix=f"{spec.name}."):
                yield module.name


def scenarios(only: str = "") -> dict[str, LoadedScenario]:
    """Return the scenarios of raftmon by name, or ``only`` those of one system."""
    by_scenario_name = {}
    for name in sorted(_list_bug_modules(only), key=lambda dotted_name: dotted_name.rpartition(".")[2]):
        *_, system, _bugs, module = name.split(".")  # raftmon.adapters.SYSTEM.bugs.MODULE
        loaded = _read_module(importlib.import_module(name), where=name, name=module, system=system)
        by_scenario_name[loaded.scenario.name] = replace(loaded, where=loaded.scenario.name)
    return by_scenario_name


def by_any_name() -> dict[str, LoadedScenario]:
    """Return the scenarios of raftmon by name and by former name."""
    current = scenarios()
    return current | {former_name: loaded for loaded in current.values() for former_name in loaded.scenario.formerly}


def _load_file(name: str) -> LoadedScenario:
    """Return the scenario of a user's file. The paths that it names are resolved from the file's folder."""
    path = Path(name).resolve()
    if not path.is_file():
        raise InputError(f"there is no file {name}: name a scenario (raftmon reproduce --list) or a .py file")

    loaded = _read_module(load_module(Path(name), "scenario"), str(path), path.stem)
    folder = path.parent
    declared = loaded.scenario
    scenario = replace(
        declared,
        system=whole_path(declared.system, folder),
        workload=whole_path(declared.workload, folder),
        codecs=tuple(whole_path(codec, folder) for codec in declared.codecs),
        rules=tuple(whole_path(rules, folder) for rules in declared.rules),
    )
    return replace(loaded, scenario=scenario, folder=folder)


def load_scenario(name: str) -> LoadedScenario:
    """Return a scenario, given its name, a former name, or a ``.py`` file. Raises InputError if there is none."""
    if name.endswith(".py"):
        return _load_file(name)

    known = by_any_name()
    if name not in known:
        raise unknown("scenario", name, scenarios(), ", or a .py file", "raftmon reproduce --list")
    return known[name]


def find_scenario_peers(docstring: str) -> Peers:
    """Return ``peers`` for a scenario that lacks it. A file that raftmon saved without it had silent kills."""
    return "silence" if _SAVED_SCENARIO.match(docstring) else DEFAULT_PEERS
