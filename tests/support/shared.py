"""Locates input files: this project's cases, and other people's histories, which lie next to the checkout."""

from __future__ import annotations

from pathlib import Path

import pytest

_ROOT = Path(__file__).resolve().parents[2]


def _find() -> Path:
    """``shared`` beside the checkout, or beside one of the folders above it (a clone inside a temporary folder)."""
    for folder in _ROOT.parents:
        if (folder / "shared" / "histories").is_dir():
            return folder / "shared"
    return _ROOT.parent / "shared"


CASES = _ROOT / "tests" / "data" / "cases"
SHARED = _find()
needs_shared = pytest.mark.skipif(not (SHARED / "histories").is_dir(), reason="needs the public histories in ../shared")
