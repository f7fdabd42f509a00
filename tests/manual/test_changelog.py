"""The CHANGELOG says first what a release brings, and whom each of its steps concerns."""

import re
from pathlib import Path

import pytest

CHANGELOG = (Path(__file__).parents[2] / "CHANGELOG.md").read_text()
RELEASES = dict(re.findall(r"^## (Unreleased|[\d.]+)\n(.*?)(?=^## |\Z)", CHANGELOG, re.MULTILINE | re.DOTALL))


def test_the_releases_and_their_steps_are_found() -> None:
    assert "\n### Steps to take\n- " in RELEASES["1.0.0"]


@pytest.mark.parametrize("release", RELEASES)
def test_a_release_begins_with_one_or_two_sentences(release: str) -> None:
    opening = RELEASES[release].partition("### ")[0]

    assert len(re.findall(r"\.\s", opening)) in (1, 2), "say what the release brings"
    assert not re.search(r"^- ", opening, re.MULTILINE)


@pytest.mark.parametrize("release", RELEASES)
def test_each_step_begins_with_whom_it_concerns(release: str) -> None:
    section = RELEASES[release].partition("### Steps to take\n")[2].partition("\n### ")[0]
    steps = re.findall(r"^- (.*)", section, re.MULTILINE)

    assert [step for step in steps if not step.removeprefix("**").startswith("If ")] == []
