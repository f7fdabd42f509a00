"""A transcript is compared with a text or with golden files, and only the option rewrites these."""

import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.testing.reporting.golden import GoldenFiles, compare_with_text, name_release

GRANTED = "campaign n2\n  n1->n2 MsgVoteResp granted\n"
REFUSED = "campaign n2\n  n1->n2 MsgVoteResp refused\n"


def list_files(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*.txt"))


def test_an_expected_text_may_be_indented():
    compare_with_text(
        GRANTED,
        """
        campaign n2
          n1->n2 MsgVoteResp granted
        """,
    )


@pytest.mark.parametrize("expected", [GRANTED, "step\nstep\n  message\n", "  message\n  message\n"])
def test_a_transcript_equals_itself(expected):
    compare_with_text(expected, expected)


def test_a_mismatch_shows_a_diff():
    with pytest.raises(AssertionError) as failure:
        compare_with_text(GRANTED, REFUSED)
    assert str(failure.value).endswith(" campaign n2\n-  n1->n2 MsgVoteResp refused\n+  n1->n2 MsgVoteResp granted")


@pytest.mark.parametrize("expected", ["", "campaign n2", GRANTED + GRANTED])
def test_missing_and_further_lines_are_a_mismatch(expected):
    with pytest.raises(AssertionError, match="differs"):
        compare_with_text(GRANTED, expected)


@pytest.mark.parametrize("transcript", [GRANTED, ""])
def test_a_missing_file_fails_and_is_not_written(tmp_path, transcript):
    with pytest.raises(AssertionError, match=r"is missing:\n.*test_x\.txt\n.* pytest --raftmon-rewrite"):
        GoldenFiles(tmp_path / "test_x", "etcd-3.5").compare(transcript)
    assert list_files(tmp_path) == []


def test_a_release_has_its_own_file_only_while_it_differs(tmp_path):
    old, new = (GoldenFiles(tmp_path / "test_x", release) for release in ("etcd-3.5", "etcd-3.6"))
    old.rewrite(GRANTED)
    new.compare(GRANTED)
    with pytest.raises(AssertionError, match=r"differs:\n--- .*test_x\.txt"):
        new.compare(REFUSED)

    new.rewrite(REFUSED)
    assert list_files(tmp_path) == ["test_x.txt", "test_x@etcd-3.6.txt"]
    old.compare(GRANTED)
    with pytest.raises(AssertionError, match=r"differs:\n--- .*test_x@etcd-3\.6\.txt"):
        new.compare(GRANTED)

    new.rewrite(GRANTED)
    assert list_files(tmp_path) == ["test_x.txt"]


def test_a_file_without_a_header_is_compared_and_rewritten(tmp_path):
    (tmp_path / "test_x.txt").write_bytes(GRANTED.replace("\n", "\r\n").encode())
    files = GoldenFiles(tmp_path / "test_x", "etcd-3.5")
    assert files.rewrite(GRANTED) is None
    assert files.rewrite(REFUSED) == tmp_path / "test_x.txt"


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(["a-1", "a-2", "b"]), st.sampled_from([GRANTED, REFUSED, ""])), min_size=1))
def test_after_a_rewrite_only_that_transcript_passes(tmp_path_factory, rewrites):
    stem = tmp_path_factory.mktemp("golden") / "test_x"
    for release, transcript in rewrites:
        files = GoldenFiles(stem, release)
        files.rewrite(transcript)
        files.compare(transcript)
        assert files.rewrite(transcript) is None
        with pytest.raises(AssertionError):
            files.compare(transcript + "tick n1\n")


@pytest.mark.servers
def test_a_release_is_named_by_its_line():
    assert name_release("etcd", None) == "etcd-3.5"


CASES = """
import os

import pytest

from raftmon.driver.testing.reporting.golden import compare_with_file, compare_with_text


@pytest.mark.parametrize("node", ["n1", "../n2"])
def test_file(request, node):
    compare_with_file(f"{os.environ['STEP']} {node}", request.node, "etcd-3.5")


class TestGroup:
    def test_file(self, request):
        compare_with_file("tick", request.node, "etcd-3.5")


def test_text():
    compare_with_text(os.environ["STEP"], "tick")


def test_twice(request):
    compare_with_file("tick", request.node, "etcd-3.5")
    compare_with_file("campaign", request.node, "etcd-3.5")
"""


@pytest.mark.slow
def test_the_option_rewrites_files_and_no_texts(tmp_path, monkeypatch):
    (tmp_path / "test_cases.py").write_text(CASES)

    def run_cases(step, *options):
        monkeypatch.setenv("STEP", step)
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *options]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout

    output = run_cases("campaign", "--raftmon-rewrite")
    assert "2 failed, 3 passed" in output
    assert "--- expected" in output
    assert "test_twice has one golden file" in output
    assert list_files(tmp_path / "transcripts" / "test_cases") == [
        "TestGroup.test_file.txt",
        "test_file[..%2Fn2].txt",
        "test_file[n1].txt",
        "test_twice.txt",
    ]

    output = run_cases("tick", "-k", "not twice")
    assert "2 failed, 2 passed" in output
    assert "+tick n1" in output
    assert "campaign n1" in (tmp_path / "transcripts" / "test_cases" / "test_file[n1].txt").read_text()
