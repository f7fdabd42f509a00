"""The lists of exceptions from the promises hold only what they may."""

import json
from pathlib import Path

import pytest

from tests.promises.difference import gone
from tests.promises.kept import CORRECTED, SUPERSEDED, surface_of

CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"
DIFFERENCES = json.loads((Path(__file__).with_name("released") / "fff93d7" / "differences.json").read_text())
"""By release: the places in its modules named by path that differ when they are imported from the code of fff93d7."""


@pytest.mark.parametrize("entry", CORRECTED, ids=lambda entry: entry["place"])
def test_a_correction_names_the_wrong_result_and_is_in_the_changelog(entry):
    assert entry["wrong_result"]
    assert entry["changelog"]
    assert entry["changelog"] in " ".join(CHANGELOG.read_text().split())


@pytest.mark.parametrize("release", SUPERSEDED)
def test_what_is_superseded_was_changed_by_a_released_main(release):
    later = surface_of("fff93d7")
    changed = [line.partition(": ")[0] for line in gone(surface_of(release), later)]
    for place in SUPERSEDED[release]:
        if any(f"{place} > ".startswith(f"{difference} > ") for difference in DIFFERENCES[release]):
            continue
        if place.startswith("modules"):  # the later release has the class in another module
            _, module, name, member = place.split(" > ")
            signature = next(names[name][member] for names in later["modules"].values() if name in names)
            assert signature != surface_of(release)["modules"][module][name][member]
        else:
            assert place in changed or f"{place} > sha256" in changed
