"""``raftmon explain FILE --html``: the report of a capture, with TLS and without."""

from pathlib import Path

import pytest

from raftmon.driver.cli import main
from tests.driver.analysis.report.failover import record_failover
from tests.support.browsing import browser, serious

__all__ = ["browser"]

DATA = Path(__file__).parents[1] / "health" / "data"


def open_report(browser, tmp_path, capture, *options):
    report = tmp_path / "report.html"
    assert main(["explain", str(DATA / capture), "--html", str(report), *options]) == 0

    page = browser.new_page()
    errors = []
    page.on("pageerror", errors.append)
    page.goto(report.as_uri())
    page.evaluate("() => raftmonStory.ready")
    return page, errors


def list_chart_rows(page):
    return page.evaluate("() => raftmonStory.charts[0].rows.map((row) => row.title)")


def test_a_finding_of_a_plain_capture_leads_to_its_messages(browser, tmp_path):
    page, errors = open_report(browser, tmp_path, "paused.pcap.zst", "--port", "2380")

    assert "DEGRADED" in page.get_by_label("condition").inner_text()
    assert {"Roles", "Packets", "Last log index"} <= set(list_chart_rows(page))
    page.get_by_role("button", name="Show messages").first.click()
    assert "paused" in page.inner_text("#subject")
    page.locator(".rows .row:not(.note)", has_text="Msg").first.click()
    assert "paused.pcap.zst --port=2380 --where" in page.inner_text("#details")
    assert errors == serious(page) == []


def test_a_capture_with_tls_has_findings_and_packets_but_no_list(browser, tmp_path):
    page, errors = open_report(browser, tmp_path, "tls-paused.pcap.zst")

    assert list_chart_rows(page) == ["Incidents", "Roles", "Packets"]
    assert page.get_by_text("TLS hides the Raft messages, so none is listed").is_visible()
    assert not page.locator("#space").is_visible()
    page.locator(".finding").first.click()

    # In the middle of its pause, the member sends no data.
    story = page.evaluate("() => raftmonStory.story")
    finding, packets = story["findings"][0], story["packets"]
    middle = int(((finding["start"] + finding["stop"]) / 2 - packets["start"]) / packets["bin"])
    sent = [link["bytes"] for link in packets["links"] if link["source"] == finding["member"]]
    assert any(map(any, sent))
    assert not any(any(bins[middle - 10 : middle + 10]) for bins in sent)
    assert errors == serious(page) == []


@pytest.mark.parametrize(
    ("name", "last_roles"),
    [
        ("leader-disk-hangs", ["follower", "leader", "not in the capture"]),
        ("leader-disk-hangs-plain", ["follower", "not in the capture", "leader"]),
    ],
)
def test_the_lanes_have_the_roles_that_the_capture_shows_and_no_others(browser, tmp_path, name, last_roles):
    page, errors = open_report(browser, tmp_path, f"../incidents/{name}.pcap.zst")

    assert page.evaluate("() => raftmonStory.lanes.map((lane) => findStretch(lane, 15).role)") == last_roles
    assert page.evaluate("() => shortenAddresses(['10.9.0.11', '10.9.0.12', 'n3'])") == [".11", ".12", "n3"]
    assert " UTC" in page.inner_text(".finding")
    assert errors == []


def test_a_run_gets_its_own_report(tmp_path):
    run = record_failover(tmp_path)
    main(["explain", str(run), "--findings", "--html", str(tmp_path / "page.html")])
    assert "<h2>Configuration</h2>" in (tmp_path / "page.html").read_text()


@pytest.mark.parametrize(("name", "complaint"), [("peers.pcap", "is no page"), ("missing/x.html", "cannot be written")])
def test_a_bad_target_is_refused_and_nothing_is_overwritten(tmp_path, capsys, name, complaint):
    capture = tmp_path / "peers.pcap"
    content = (DATA / "idle.pcap.zst").read_bytes()
    capture.write_bytes(content)

    assert main(["explain", str(capture), "--html", str(tmp_path / name)]) == 64
    assert complaint in capsys.readouterr().err
    assert capture.read_bytes() == content
