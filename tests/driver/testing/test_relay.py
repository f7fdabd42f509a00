"""What a test reports in its forked process reaches pytest."""

from __future__ import annotations

from xml.etree import ElementTree

import pytest

from raftmon.driver.storage.run_folder import list_runs
from tests.driver.testing.projects import run_project

pytestmark = pytest.mark.sandbox

SUBTESTS = """
import unittest

pytestmark = pytest.mark.net

def test_fails(subtests):
    for node in ("n1", "n2", "n3"):
        with subtests.test(node=node):
            assert node == "n1"

def test_passes(subtests):
    with subtests.test("skipped"):
        pytest.skip("no")
    with subtests.test("known"):
        pytest.xfail("known")

class TestCase(unittest.TestCase):
    def test_of_unittest(self):
        with self.subTest(number=1):
            self.assertEqual(1, 2)
"""


@pytest.mark.parametrize("options", [(), ("-n", "1")], ids=["plain", "xdist"])
def test_failed_subtests_fail_their_test(tmp_path, options):
    ended = run_project(tmp_path, SUBTESTS, "--junit-xml=results.xml", *options)

    assert ended.returncode == 1, ended.stdout + ended.stderr
    assert "5 failed, 1 passed" in ended.stdout
    assert ended.stdout.count("SUBFAILED") == 3
    assert options or "SUBFAILED(node='n2')" in ended.stdout
    cases = ElementTree.parse(tmp_path / "results.xml").iter("testcase")
    failed = {case.get("name") for case in cases if case.find("failure") is not None}
    assert failed == {"test_fails", "test_of_unittest"}


@pytest.mark.servers
def test_the_run_of_a_failed_subtest_is_kept(tmp_path):
    text = """
def test_reads(cluster, subtests):
    with subtests.test(node="n1"):
        assert cluster.client("n1").read("x") == 2
"""
    ended = run_project(tmp_path, text, "--nodes", "1")

    assert "2 failed" in ended.stdout, ended.stdout + ended.stderr
    (run,) = list_runs(tmp_path / "store")
    assert run.read("results.json")["valid"] == "invalid"


OTHER_REPORTS = """
import threading, warnings

pytestmark = pytest.mark.net

def test_warns():
    warnings.warn("use the other one", DeprecationWarning)
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()

def test_records(record_property, record_testsuite_property, record_xml_attribute):
    record_property("term", 2**70)
    record_testsuite_property("server", "3.5")
    record_xml_attribute("owner", "storage")

def test_with_bytes_that_are_not_text():
    raise AssertionError("the key " + b"\\xff".decode(errors="surrogateescape"))

def test_exits():
    pytest.exit("the disk is gone")

def test_not_reached():
    open("reached", "w")
"""


def test_warnings_properties_and_an_exit_reach_pytest(tmp_path):
    ended = run_project(tmp_path, OTHER_REPORTS, "--junit-xml=results.xml", "-o", "junit_family=xunit1")

    assert ended.returncode == pytest.ExitCode.INTERRUPTED, ended.stdout + ended.stderr
    assert "Exit: the disk is gone" in ended.stdout
    assert not (tmp_path / "reached").exists()
    assert "DeprecationWarning: use the other one" in ended.stdout
    assert "ZeroDivisionError" in ended.stdout
    assert "AssertionError: the key" in ended.stdout
    results = ElementTree.parse(tmp_path / "results.xml")
    properties = {entry.get("name"): entry.get("value") for entry in results.iter("property")}
    assert properties == {"server": "3.5", "term": str(2**70)}
    assert results.find(".//testcase[@name='test_records']").get("owner") == "storage"


def test_a_test_can_stop_the_session(tmp_path):
    text = """
@pytest.mark.net
def test_stops(request):
    request.session.shouldfail = "enough"

def test_not_reached():
    pass
"""
    ended = run_project(tmp_path, text)
    assert ended.returncode == 1
    assert "1 passed" in ended.stdout
