"""The Python reference lists what the manual uses, and nothing by accident."""

from __future__ import annotations

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest

from tests.support.manual_pages import FENCED, list_written_pages
from tests.tools.reference.definitions import (
    PUBLIC_MODULES,
    collect_members,
    find_definition,
    list_attributes,
    split_docstring,
)
from tests.tools.reference.links import Linker
from tests.tools.reference.outline import OUTLINES, Section, Summaries, list_modules, list_sections, read_outline
from tests.tools.reference.pages import FOLDER
from tests.tools.reference.python_names import describe_section

ROOT = Path(__file__).parents[2]
HOW_TO_ADD = "name them in tests/tools/reference/outlines/, and run: make docs"
SECTIONS = {section.name: section for _, section in list_sections()}
CLASSES_BY_VARIABLE = {
    "cluster": ["TestCluster"],
    "members": ["TestMembers"],
    "monitor": ["TestMonitor"],
    "clients": ["TestClients"],
    "history": ["TestHistory"],
    "raft": ["TestRaft", "FrozenRaft"],
    "load": ["Load"],
    "stage": ["Stage"],
    "view": ["PacketView", "MessageView"],
    "context": ["Context"],
    "topology": ["Topology"],
    "node": ["Host"],
    "given": ["Options"],
    "options": ["Options"],
}
"""The names that the manual and the examples give to instances."""
_IMPORT = re.compile(rf"from raftmon\.({'|'.join(PUBLIC_MODULES)}) import (\([^)]*\)|[\w, ]+)")


def list_users() -> list[Path]:
    """Return the written pages for users, the examples, and the four test scripts."""
    for_developers = re.compile(r"docs/(internals/|architecture)|examples/recording/")
    scripts = [f"driver/testing/scripts/test_{name}.py" for name in ("sanity", "multi_client", "restart", "partition")]
    files = [ROOT / "README.md", *list_written_pages(), *ROOT.glob("examples/*/*.py"), *map(ROOT.joinpath, scripts)]
    return [file for file in files if not for_developers.match(str(file.relative_to(ROOT)))]


def list_described(section: Section) -> set[str]:
    """Return the members that a section lists, and the attributes that its class's docstring names."""
    docstring, items = split_docstring(section.definition)
    fields = [field for name in section.members if name in items for field in items[name].fields]
    return {*section.members, *fields, *re.findall(r"``(\w+)", docstring)}


def list_missing(text: str) -> list[str]:
    """Return the members and the imported names that a text uses, and that the reference lacks."""
    missing = []
    for variable, member in re.findall(rf"\b({'|'.join(CLASSES_BY_VARIABLE)})\.(?=(\w+))", text):
        sections = [SECTIONS[name] for name in CLASSES_BY_VARIABLE[variable]]
        is_member = any(member in list_attributes(section.definition) for section in sections)
        if is_member and not any(member in list_described(section) for section in sections):
            missing.append(f"{variable}.{member}")

    hooks = SECTIONS["AdapterHooks"]
    defined = set(re.findall(r"^    (?:def )?(\w+)(?: =|\(self)", text, re.MULTILINE))
    missing += [f"AdapterHooks.{name}" for name in defined & list_attributes(hooks.definition) - list_described(hooks)]

    parts = [part for page in OUTLINES for part in read_outline(page)]
    listed = [part.definition for part in parts if isinstance(part, Section)]
    listed += [one for part in parts if isinstance(part, Summaries) for one in part.definitions.values()]
    for module, names in _IMPORT.findall(text):
        found = {name: find_definition(f"raftmon.{module}", name) for name in re.findall(r"\w+", names)}
        missing += [f"raftmon.{module}.{name}" for name, one in found.items() if one and one not in listed]
    return sorted(set(missing))


@pytest.mark.slow
def test_the_reference_lists_what_the_guides_examples_and_scripts_use() -> None:
    missing = {str(file.relative_to(ROOT)): list_missing(file.read_text()) for file in list_users()}
    assert {file: names for file, names in missing.items() if names} == {}, HOW_TO_ADD


def test_a_used_name_that_the_reference_lacks_is_named() -> None:
    text = "from raftmon.testing import eventually, MonitorClient\nraft.cluster.kill('n1'); raft.monitor.lift() raft.md"
    text += "\nclass Mine:\n    one_host = True\n    client_port = 1"
    assert list_missing(text) == ["AdapterHooks.one_host", "monitor.lift", "raftmon.testing.MonitorClient"]


def test_a_member_is_listed_only_if_the_outline_names_it() -> None:
    section = Section("TestMembers", SECTIONS["TestMembers"].definition, None, groups={"Changes": ["promote"]})
    text = "\n".join(describe_section(section, Linker("python-testing.md", section)))
    assert re.findall(r"^- `(.*)`", text, re.MULTILINE) == ["promote(node, timeout_s=60.0)"]  # JOIN_S in the source


def test_an_outline_cannot_name_a_member_that_is_gone() -> None:
    section = Section("TestMembers", SECTIONS["TestMembers"].definition, None, groups={"": ["demote"]})
    with pytest.raises(LookupError, match="TestMembers lists demote"):
        list(describe_section(section, Linker("python-testing.md", section)))


@pytest.mark.parametrize("module", PUBLIC_MODULES)
def test_every_public_module_is_described(module: str) -> None:
    assert any(module in list_modules(page) for page in OUTLINES)
    assert f"`raftmon.{module}`" in (FOLDER / "compatibility.md").read_text()


def read_prose() -> dict[str, str]:
    """Return the text of each section of the generated pages, without its examples."""
    pages = "".join(FENCED.sub("", (FOLDER / page).read_text()) for page in OUTLINES)
    return dict(re.findall(r"^### (\w+)\n(.*?)(?=^#|\Z)", pages, re.MULTILINE | re.DOTALL))


def test_no_description_refers_to_a_method_that_is_left_out() -> None:
    dangling = []
    for name, text in read_prose().items():
        members = collect_members(SECTIONS[name].definition)
        methods = {
            member for member, definition in members.items() if isinstance(definition.statement, ast.FunctionDef)
        }
        described = set().union(
            *(list_described(SECTIONS[one]) for one in (name, *re.findall(r"extends \[(\w+)", text)))
        )
        parameters = set(re.findall(r"(?:[(*]|, )(\w+)(?=[=,)])", text))
        dangling += [f"{name}.{one}" for one in methods & set(re.findall(r"`(\w+)`", text)) - described - parameters]
    assert dangling == [], f"reword the docstring, or {HOW_TO_ADD}"


@pytest.mark.slow
def test_every_class_that_a_section_names_has_a_link_there() -> None:
    sources = (
        file.read_text() for top in ("adapters", "driver", "monitor", "setup") for file in ROOT.glob(f"{top}/**/*.py")
    )
    classes = {name for source in sources for name in re.findall(r"^class ([A-Z][a-z]+[A-Z]\w*)", source, re.MULTILINE)}
    without_link = []
    for name, text in read_prose().items():
        prose = re.sub(r"`(\w+)`|`[^`]*`", r"\1", text)  # a link cannot stand inside a longer piece of code
        linked = {name, *re.findall(r"\[`?(\w+)`?\]\(", text)}
        without_link += [f"{one} in {name}" for one in classes & set(re.findall(r"\w+", prose)) - linked]
    assert without_link == []


def test_no_constant_stands_for_its_value() -> None:
    constants = {name: re.findall(r"\b_[A-Z_]+\b|\b[A-Z_]+_M?S\b", text) for name, text in read_prose().items()}
    assert {name: found for name, found in constants.items() if found} == {}


@pytest.mark.slow
def test_what_the_reference_of_2_0_listed_still_exists() -> None:
    """Programs that followed it keep working, although today's reference is shorter."""
    gone = []
    for line in Path(__file__).with_name("names_of_2_0.txt").read_text().splitlines():
        owner, *names = line.split()
        if owner.endswith(":"):
            gone += [f"{owner} {name}" for name in names if not hasattr(import_module(owner[:-1]), name)]
        else:
            attributes = list_attributes(find_definition(*owner.rsplit(".", 1)))
            gone += [f"{owner}.{name}" for name in names if name not in attributes]
    assert gone == [], "restore them, or else write a step in CHANGELOG.md and delete them from names_of_2_0.txt"
