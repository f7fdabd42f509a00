"""Hostile files harm no reader: a small part of ``python -m tests.tools.fuzz_histories``."""

import pytest

from tests.tools.fuzz_histories import fuzz


@pytest.mark.slow
def test_hostile_files_are_read_or_refused_and_each_kind_occurs():
    totals = fuzz(1500, 7)
    assert min(totals["clean"], totals["problems"], totals["refused"]) > 0
