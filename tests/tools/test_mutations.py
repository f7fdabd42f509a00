import pytest

from tests.tools.core_tests import TESTS_OF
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
