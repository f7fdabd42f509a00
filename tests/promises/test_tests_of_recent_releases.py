"""Tests with faults that were written after the manual of caa1323 pass."""

import shutil
from pathlib import Path

import pytest

from tests.support.machine import has_fuse

PROGRAMS = Path(__file__).with_name("programs") / "caa1323"


@pytest.mark.servers
@pytest.mark.extended
@pytest.mark.skipif(not has_fuse(), reason="needs FUSE")
def test_a_client_outlives_a_power_cut_and_writes_outlast_blocked_reads(old_python, tmp_path):
    shutil.copy(PROGRAMS / "after_a_fault.py", tmp_path / "test_after_a_fault.py")
    assert "2 passed" in old_python("-m", "pytest", cwd=tmp_path)
