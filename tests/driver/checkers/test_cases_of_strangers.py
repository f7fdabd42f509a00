"""Files as strangers have them, each with its right answer (tests/data/cases)."""

import json

import pytest

from raftmon.driver.cli import main
from tests.support.shared import CASES

pytestmark = pytest.mark.extended

STATUS = {"valid": {0}, "invalid": {1}, "unknown": {2}, "not": {0, 2}, "exit": {64}}
"""Exit statuses by the first word of an expectation."""
OPTIONS = {
    "usual-names/credit-and-debit.jsonl": ["--initial", "100"],
    "strongest-level/registers.edn": ["--level", "serializable"],
}
WORDS = {
    "timeline-page/timeline.html": "history.edn",
    "jepsen-binary/test.jepsen": "history.edn",
    "two-part-keys/bucket-and-key.jsonl": "key=bucket+key",
    "stale-by-request/serializable.jsonl": "'serializable' may allow stale reads",
    "expiring-values/ex.jsonl": "'ex' may let values expire",
}


def cases():
    for folder in ("conventions", "fields"):
        path = CASES / folder / "expected.json"
        for name, expected in json.loads(path.read_text()).items():
            if not name.startswith("captures/"):
                yield pytest.param(CASES / folder / name, name, expected, id=f"{folder}/{name}")


@pytest.mark.parametrize("name", ["libraft.pcap", "modified.pcap"])
def test_a_capture_of_a_stranger_has_its_messages(name, tmp_path, capsys):
    path = CASES / "fields" / "captures" / name
    expected = json.loads((CASES / "fields" / "expected.json").read_text())[f"captures/{name}"]
    assert main(["decode", str(path), "-o", str(tmp_path / "messages.sqlite")]) == 0
    assert f"{expected} messages" in capsys.readouterr().out


@pytest.mark.parametrize(("path", "name", "expected"), cases())
def test_a_file_of_a_stranger_has_its_right_answer(path, name, expected, capsys):
    options = ["--initial", "0"] if "with --initial 0" in expected else OPTIONS.get(name, [])
    allowed = set(STATUS[expected.split()[0].strip(",:;")])
    if "or unknown" in expected or "unknown in words, or valid" in expected:
        allowed = {0, 2}
    if "or words" in expected:
        allowed |= {64}
    status = main(["check", str(path), *options])
    said = "".join(capsys.readouterr())
    assert status in allowed, said
    assert WORDS.get(name, "") in said
