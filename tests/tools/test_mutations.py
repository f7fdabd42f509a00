import re
from pathlib import Path

import pytest

from tests.tools.core_tests import TESTS_OF, select_tests
from tests.tools.mutations import ROOT, find_failure, list_places

SOURCE = '''
def count(items):
    """Zählt."""
    total = 0
    for item in items:
        if item == "ü" or item is None:
            continue
        total += (
            2
        )
    return total
'''


def count_with(source):
    names = {}
    exec(source, names)
    return names["count"](["ü", None, "a", "b"])


def test_each_fault_is_valid_python_and_changes_the_result():
    results = [count_with(mutation.apply(SOURCE)) for place in list_places(SOURCE) for mutation in place]

    assert len(results) == 8
    assert count_with(SOURCE) not in results


@pytest.mark.parametrize("folder", TESTS_OF)
def test_the_tests_of_each_folder_exist(folder):
    assert [path for path in (folder, *TESTS_OF[folder]) if not (ROOT / path.partition("::")[0]).exists()] == []


def test_check_core_has_tests_for_each_file_and_folder_of_the_tour():
    tour = re.findall(r"^\| `(\S+\.py)` \| \d+ \|", (ROOT / "docs" / "architecture.md").read_text(), re.MULTILINE)
    assert len(tour) > 20
    for file in map(Path, tour):
        for path in (file, file.parent):
            assert any(list((ROOT / tests).glob("test_*.py")) for tests in select_tests(path)), path


@pytest.mark.parametrize(
    ("path", "tests"),
    [
        ("driver/run/faults", ["tests/driver/run/faults"]),
        ("monitor/raft/decoder.py", ["tests/monitor/raft"]),
        ("monitor/rules/actions", TESTS_OF["monitor/rules"]),
        ("setup", ["tests/setup", *TESTS_OF["setup/network"]]),
        ("docs", []),
    ],
)
def test_the_nearest_tests_are_the_mirrored_folder_unless_the_table_has_others(path, tests):
    assert select_tests(Path(path)) == tests


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "limit_s", "failure"),
    [
        ("pass", None, None),
        ("assert False", None, "FAILED test_it.py::test_it - assert False"),
        ("while True: pass", 2, "the tests hung for 2 s"),
    ],
)
def test_a_fault_is_caught_by_a_test_that_fails_or_hangs(tmp_path, body, limit_s, failure):
    (tmp_path / "test_it.py").write_text(f"def test_it():\n    {body}\n")
    assert find_failure(tmp_path, ["test_it.py"], 0, limit_s) == failure
