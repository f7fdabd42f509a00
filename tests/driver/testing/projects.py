"""Runs pytest in somebody else's project: a folder with one test file."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path


def run_project(folder: Path, text: str, *options: str) -> subprocess.CompletedProcess[str]:
    (folder / "test_theirs.py").write_text("import pytest, raftmon.testing\n" + text)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-pno:hypothesispytest", *options]
    return subprocess.run(command, cwd=folder, capture_output=True, errors="replace", timeout=300, check=False)
