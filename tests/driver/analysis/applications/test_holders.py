"""From the lines that instances print to the verdict on them, and to the timeline."""

import shutil
from pathlib import Path

import pytest

from raftmon.driver.analysis.applications import causes
from raftmon.driver.analysis.applications.reports import LineTimes, parse_report
from raftmon.driver.analysis.applications.timeline import list_application_lines
from raftmon.driver.analysis.applications.verdict import check_holders
from raftmon.driver.analysis.messages.milestones import LeaseSpan
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.storage.applications import APPLICATIONS, ApplicationEvent, EventKind
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError
from tests.support.browsing import browser
from tests.support.recordings import check_applications

__all__ = ["browser"]

SAMPLE = Path(__file__).with_name("format-1")
SECOND_NS = 10**9


def parse_script(script, delay_ns=1000):
    """Parse ``INSTANCE REPORT; ...``. Line N is printed at second N, and read ``delay_ns`` later."""
    events = []
    for second, step in enumerate(script.split("; "), 1):
        instance, report = step.split(" ", 1)
        time_ns = second * SECOND_NS
        if report == "started":
            events.append(ApplicationEvent(EventKind.STARTED, instance, time_ns))
        else:
            events.append(parse_report(f"raftmon: {report}", instance, LineTimes(0, time_ns, time_ns + delay_ns, 0)))
    return events


@pytest.mark.parametrize(
    ("script", "verdict"),
    [
        ("a holder x; a holder x; b holder x", "valid"),
        ("a holder x; b holder x; a holder x", "invalid"),
        ("a holder x; b holder y; a holder x", "valid"),
        ("a holder x; b holder x; a released x; a holder x; a holder x", "valid"),
        ("a holder x; b holder x; a started; a holder x; a holder x", "valid"),
        ("a holder x id=p; b holder x id=p; a holder x id=q; a holder x id=q", "valid"),
        ("a holder x id=p; a holder x id=q; a holder x id=p", "invalid"),
        ("a holder x token=0; b holder x token=1; a holder x token=2", "valid"),
        ("a holder x token=0; b holder x token=1; a holder x token=0", "invalid"),
        ("b holder x token=2; a holder x token=1", "invalid"),
        ("a holder x token=1; b holder x token=1", "invalid"),
        ("a holder x token=1; a started; a holder x token=1", "valid"),
        ("a holder x token=1; b holder x token=2; a holder x token=1 since=1.5", "valid"),
        ("a holder x token=1; b holder x token=2; a holder x token=1 since=2.5", "invalid"),
        ("b holder x token=2; a holder x token=1 since=0.5; b holder x token=2", "valid"),
        ("a holder x; b holder x", "unknown"),
        ("a released x", "unknown"),
        ("a holder x; a released; b holder x; a holder x", "unknown"),
        ("a holder x token=1; a holder x tokn=1", "unknown"),
        ("a holder x token=1; a holder x token=0x1f", "unknown"),
        ("a holder x token=1; a holder x token=1 since=2000", "unknown"),
    ],
)
def test_the_verdict_on_holders(script, verdict):
    assert check_holders(parse_script(script)).valid == verdict


def test_lines_that_were_read_late_prove_no_order():
    events = parse_script("a holder x; b holder x; a holder x", delay_ns=5 * SECOND_NS)
    assert check_holders(events).valid == "valid"


@pytest.mark.parametrize(
    "line",
    [
        "2026/01/02 03:04:05 raftmon: holder x token=7\r",
        '{"level":"info","msg":"raftmon: holder x token=7","ts":1}',
        'level=INFO msg="raftmon: holder x token=7" pid=4',
        "INFO:root:raftmon: holder 'x' token=7",
    ],
)
def test_a_report_is_found_in_a_log_line(line):
    event = parse_report(line, "c1", LineTimes(0, 0, 1, 0))
    assert (event.kind, event.lock, event.token) == (EventKind.HOLDER, "x", 7)


@pytest.mark.parametrize("step_s", [-3600, -1, 1, 3600])
def test_a_step_of_the_wall_clock_does_not_move_since_to_a_later_time(step_s):
    second = 10**9
    times = LineTimes(10 * second, 19 * second, 20 * second, (10_000 + step_s) * second, (10_000 * second,))
    event = parse_report("raftmon: holder x since=10015", "c1", times)
    assert event.kind is EventKind.HOLDER
    assert 13 * second < event.earliest_ns <= 15 * second


def test_the_stored_sample_keeps_its_verdict():
    assert [result.valid for result in check_applications(Recording.open(SAMPLE))] == ["valid", "invalid"]
    broken = [
        row.text for row in list_application_lines(Recording.open(SAMPLE), verbose=False) if row.origin == "BROKEN"
    ]
    assert broken == ["two holders: c2 (token 2) acted as the holder of ledger 4.215 s after c1 (token 7) took over"]


def test_a_truncated_file_is_unknown(tmp_path):
    lines = (SAMPLE / APPLICATIONS).read_text().splitlines()
    (tmp_path / APPLICATIONS).write_text("\n".join(lines[:7])[:-5])
    assert [result.valid for result in check_applications(Recording.open(tmp_path))] == ["unknown", "unknown"]


def test_a_newer_format_is_refused(tmp_path):
    (tmp_path / APPLICATIONS).write_text('{"format":2}\n')
    with pytest.raises(InputError, match="format 2"):
        check_applications(Recording.open(tmp_path))


@pytest.mark.browser
def test_the_report_leads_to_the_two_holders(tmp_path, browser):
    shutil.copy(SAMPLE / APPLICATIONS, tmp_path)
    page = browser.new_page()
    page.goto(write_report(Recording.open(tmp_path)).as_uri())
    moment = page.inner_text("#moment option:last-child")
    assert moment.endswith("two holders")
    page.evaluate(
        "t => { raftmonStory.setView({ from: t - 1, span: 5 }); raftmonStory.draw(); }", float(moment.split()[0])
    )

    labels_width = 118
    width = page.evaluate("document.getElementById('rows').clientWidth") - labels_width
    page.hover("#rows", position={"x": labels_width + width / 5, "y": 33})  # that moment, in the lane of c2
    assert page.inner_text("#tip").startswith("two holders: c2 (token 2)")
    page.close()


A_THEN_B = "a holder x; a holder x; a holder x; b holder x; a holder x"


@pytest.mark.parametrize(
    ("script", "leases", "cause"),
    [
        (A_THEN_B, [("x/a", 0.1, 3.5), ("x/b", 0.2, None)], "Nothing stopped a"),
        (A_THEN_B, [("x/a", 0.1, 3.5), ("x/c", 0.2, 2.5), ("x/b", 0.3, None)], "Nothing stopped a"),
        (A_THEN_B, [("x", 0.1, 3.5), ("x", 0.2, 2.5)], "Nothing stopped a"),
        (A_THEN_B, [], "Nothing stopped a"),
        (A_THEN_B, [("x/a", 0.1, None), ("x/b", 0.2, 2.5)], "b began to act 1.50 s after its lease 1 was revoked"),
        (A_THEN_B, [("x/a", 0.1, None), ("x/b", 0.2, 2.5), ("y", 0.3, None)], "b began to act"),
        (
            "c holder x; c released x; a holder x; b holder x; a holder x",
            [("x/c", 0.1, None), ("x/a", 0.2, 1.5), ("x/b", 0.3, None)],
            "a or b began to act",
        ),
    ],
)
def test_two_holders_are_blamed_on_a_revocation_if_one_won_after_it(tmp_path, monkeypatch, script, leases, cause):
    spans = [
        LeaseSpan(int(start_s * SECOND_NS), stop_s and int(stop_s * SECOND_NS), "", f"lease {number}", key)
        for number, (key, start_s, stop_s) in enumerate(leases)
    ]
    events = parse_script(script)
    monkeypatch.setattr(Recording, "applications", events)
    monkeypatch.setattr(causes, "read_leases", lambda _folder: spans)

    (explanation,) = causes.explain_applications(Recording.open(tmp_path), [check_holders(events)], 0)
    assert cause in explanation.blame


def test_two_holders_in_one_process_are_named_by_their_ids():
    result = check_holders(parse_script("c1 holder x id=p; c1 holder x id=q; c1 holder x id=p"))
    assert "c1 (id p) acted as the holder of x 1.000 s after c1 (id q) took over" in result.sentence


def test_a_lasting_split_brain_does_not_read_as_a_race():
    both = "; ".join(["c2 holder x token=2; c1 holder x token=1"] * 4)
    result = check_holders(parse_script(f"c1 holder x token=1; {both}; c2 holder x token=2"))
    assert "two holders at once for 7.0 s: c1 (token 1) acted as the holder of x as late as 7.000 s after" in (
        result.sentence
    )


def test_the_time_without_a_holder_is_the_longest_between_two_actions_on_one_lock():
    script = "c1 holder x; c1 holder x; c3 holder y; c3 holder y; c3 holder y; c2 holder x; c2 holder x"
    assert check_holders(parse_script(script)).sentence.endswith("1 handover; no holder acted for up to 4.0 s")


def test_a_lock_that_nobody_takes_again_has_no_holder_until_the_end():
    result = check_holders(parse_script("c1 holder x; c1 holder x"), end_ns=9 * SECOND_NS)
    assert result.sentence.endswith("no holder acted for up to 7.0 s")
