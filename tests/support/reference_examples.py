"""The examples of the Python reference, as the files that a reader would make of them."""

from __future__ import annotations

import re
from importlib import import_module

from tests.support.manual_pages import DOCS, list_blocks
from tests.tools.reference.outline import list_modules

_IMPORTS = """\
import json
from pathlib import Path
from random import Random
from typing import Any

import pytest
"""


def read_examples(page: str) -> str:
    """Return the examples of a page of the reference as one module, with the imports that they leave out."""
    examples = "\n\n".join(list_blocks((DOCS / "reference" / page).read_text(), "python"))
    names = set(re.findall(r"\w+", examples)) - set(re.findall(r"^(?:class|def) (\w+)", examples, re.MULTILINE))

    imports = _IMPORTS
    for module in list_modules(page):
        exported = names.intersection(import_module(f"raftmon.{module}").__all__)
        imports += "".join(f"from raftmon.{module} import {name}\n" for name in sorted(exported))
        names -= exported
    return f"{imports}\n\n{examples}"
