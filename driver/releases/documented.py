"""The guarantees that the documentation of each system gives, and the settings that it recommends."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from raftmon.adapters.declarations import Documented
from raftmon.adapters.registry import SYSTEMS
from raftmon.driver.trials.matrix import asked_system
from raftmon.setup.binaries.releases import ordered
from raftmon.setup.errors import InputError

PROMISED: Mapping[str, Documented] = {name: kind.promised for name, kind in SYSTEMS.items() if kind.promised}
RECOMMENDED: Mapping[str, Documented] = {name: kind.recommended for name, kind in SYSTEMS.items() if kind.recommended}


def find_promise(system: str) -> Documented | None:
    """Return what the documentation promises for an entry of ``--systems``, or None."""
    asked = asked_system(system)
    recommended = RECOMMENDED.get(asked.name)
    if recommended is not None and set(asked.settings) == set(recommended.settings):
        return recommended
    return PROMISED.get(asked.name)


def with_recommended(systems: Sequence[str], version_of: Callable[[str], str]) -> Iterator[str]:
    """Yield each server, and then the same one with the recommended settings. Raises InputError if it is too old."""
    for system in systems:
        yield system
        asked = asked_system(system)
        recommended = RECOMMENDED.get(asked.name)
        if recommended is None or asked.settings:
            continue

        settings = ",".join(recommended.settings)
        if recommended.since:
            version = version_of(asked.server or asked.name)
            is_too_old = ordered([recommended.since, version])[0] != recommended.since
            if is_too_old:
                raise InputError(
                    f"--recommended: {system} is {version} here, and {settings} needs {recommended.since} or newer: "
                    f"name such a release, as in {asked.name}@{recommended.since}"
                )
        yield f"{system}({settings})"
