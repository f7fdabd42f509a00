"""With which release a bug came and went, beside what the project says."""

import pytest

from raftmon.driver.tools.releases.tables import since


@pytest.mark.parametrize(
    ("shown", "fixed_in", "with_it", "without_it", "disagrees"),
    [
        ("2.9.1+ 2.12.5+ 2.12.6- 2.14.0-", "2.12.6, 2.14.0", "2.9.1", "2.12.6 2.14.0", ""),
        ("3.4.1- 3.4.2- 3.5.1+ 3.5.8- 3.6.0-", "3.5.8", "3.5.1", "3.5.8 3.6.0", ""),
        ("1.1.1+ 1.1.2-", "1.1.3", "1.1.1", "1.1.2", "1.1.2 should still have it, and did not show it."),
        ("1.1.1+ 1.1.4+", "1.1.3", "1.1.1", "", "1.1.4 should be free of it, and showed it."),
        ("2.10.1+ 3.0.0+", "2.10", "2.10.1", "", "2.10.1, 3.0.0 should be free of it, and showed it."),
        ("3.5.30+ 3.5.36- 3.6.17+", "3.5.36", "3.5.30", "3.5.36", ""),
        ("1.1.1+ 1.1.2-", "", "1.1.1", "1.1.2", ""),  # a project that promised nothing is blamed for nothing
        ("1.1.1- 1.1.2-", "", "", "", ""),
        ("", "1.1", "", "", ""),
    ],
)
def test_the_first_releases_with_it_and_without_it(shown, fixed_in, with_it, without_it, disagrees):
    found = since({word[:-1]: word[-1] == "+" for word in shown.split()}, fixed_in.split(", ") if fixed_in else ())
    assert (" ".join(found.with_it), " ".join(found.without_it)) == (with_it, without_it)
    assert found.disagrees == disagrees
    assert found.from_the_first is (shown.partition(" ")[0][-1:] == "+")
