"""A duration has the same spellings wherever users write one."""

import pytest

from raftmon.driver.cli import check, timeline
from raftmon.driver.quantities import duration_s, latency_ms
from raftmon.driver.tools.search.commands import search
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.monitor.rules.language.cursor import Cursor
from raftmon.setup.errors import InputError

SECONDS_BY_PLACE = {
    "--duration": lambda text: duration_s(text, "--duration"),
    "latency": lambda text: latency_ms(text) / 1e3,
    "rule": lambda text: Cursor(text).time_ms() / 1e3,
    "trigger": lambda text: parse_trigger(f"leader changes within {text}", ()).within_ns / 1e9,
    "--timeout": lambda text: check.parser().parse_args(["--timeout", text]).timeout,
    "--outage-ms": lambda text: timeline.parser().parse_args(["--outage-ms", text]).outage_ms / 1e3,
    "--minutes": lambda text: search.parser().parse_args(["--minutes", text]).minutes * 60,
}


@pytest.mark.parametrize("place", SECONDS_BY_PLACE)
@pytest.mark.parametrize("text", ["90s", "90sec", "1.5m", "1.5min", "90000ms", "90000MS", "90000000µs", "0.025h"])
def test_every_place_knows_every_unit(place, text):
    assert SECONDS_BY_PLACE[place](text) == 90


@pytest.mark.parametrize(
    ("place", "seconds"),
    [("--duration", 2), ("--timeout", 2), ("latency", 0.002), ("--outage-ms", 0.002), ("--minutes", 120)],
)
def test_a_bare_number_has_the_unit_of_its_place(place, seconds):
    assert SECONDS_BY_PLACE[place]("2") == seconds


@pytest.mark.parametrize("place", ["rule", "trigger"])
def test_a_rule_needs_a_unit(place):
    with pytest.raises(InputError, match="ms or "):
        SECONDS_BY_PLACE[place]("2")


@pytest.mark.parametrize("place", SECONDS_BY_PLACE)
@pytest.mark.parametrize("text", ["2d", "nan", "inf", "1,5s", "9" * 400 + "s"], ids=lambda text: text[:4])
def test_what_is_no_duration_is_refused(place, text):
    with pytest.raises((InputError, SystemExit)):
        SECONDS_BY_PLACE[place](text)
