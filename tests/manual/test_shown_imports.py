"""Which modules the manual lets users import."""

import re
from pathlib import Path

import pytest

from raftmon.setup.plugins.names import by_name

ROOT = Path(__file__).parents[2]
INTERNAL_IMPORT = re.compile(r"(?:from|import|-m) (raftmon\.(?:adapters|driver|monitor|setup)[\w.]*)")


def test_guides_and_examples_import_only_public_modules():
    pages = [ROOT / "README.md", *ROOT.glob("docs/*.md"), *ROOT.glob("docs/reference/*.md")]
    pages.remove(ROOT / "docs" / "architecture.md")  # a tour of the internals
    examples = [path for path in ROOT.glob("examples/*/*.py") if path.parent.name != "recording"]  # that is `make demo`
    imports = {path.name: INTERNAL_IMPORT.findall(path.read_text()) for path in (*pages, *examples)}

    assert {name: modules for name, modules in imports.items() if modules} == {}


@pytest.mark.parametrize(
    "name",
    [
        "raftmon.adapters.base:Definite",
        "raftmon.adapters.clients.line_client:LineClient",
        "raftmon.adapters.contract:run_contract",
        "raftmon.driver.histories.synthetic:simulate",
        "raftmon.monitor.control.client:MonitorClient",
    ],
)
def test_a_name_stays_where_the_manual_of_1_4_showed_it(name):
    assert callable(by_name(name))
