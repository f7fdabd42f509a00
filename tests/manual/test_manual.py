"""README and docs name only what is there. Their commands are run by ``test_manual_commands.py``."""

from __future__ import annotations

import importlib
import importlib.util
import re
from pathlib import Path

import pytest

from raftmon.driver.cli.commands import COMMANDS, command_module
from tests.support.manual_pages import FENCED, list_broken_links, list_written_pages, split_first_test, without_code
from tests.tools.pages import MADE

ROOT = Path(__file__).parents[2]
BESIDE_THE_MANUAL = (
    "README.md",
    "CONTRIBUTING.md",
    "tests/README.md",
    "tests/bench/README.md",
    "tests/mutants/results.md",
)
PAGES = [*(ROOT / name for name in BESIDE_THE_MANUAL), *list_written_pages()]
REFERENCE = [page for page in sorted((ROOT / "docs" / "reference").glob("*.md")) if page not in PAGES]
TOPS = ("adapters", "docs", "driver", "examples", "monitor", "raftmon", "setup", "tests")

INLINE = re.compile(r"`([^`\n]+)`")


def page_id(page: Path) -> str:
    return str(page.relative_to(ROOT))


def code(text: str) -> list[str]:
    """Every line of a block, joined where it ends in a backslash, and every piece of code inside a sentence."""
    blocks = [block for language, block in FENCED.findall(text) if language != "text"]
    blocks += re.findall(r"^    (.*)$", FENCED.sub("", text), re.MULTILINE)
    lines = "\n".join(blocks).replace("\\\n", " ").splitlines()
    return [*lines, *INLINE.findall(without_code(text))]


@pytest.mark.parametrize("page", [*PAGES, *REFERENCE, ROOT / "CHANGELOG.md"], ids=page_id)
def test_every_link_leads_somewhere(page: Path) -> None:
    assert list_broken_links(page) == []


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_every_file_and_module_is_there(page: Path) -> None:
    missing = []
    for line in code(page.read_text()):
        for path in re.findall(rf"(?<![\w./~-])(?:{'|'.join(TOPS)})/[\w./*-]*", line):
            if "X" not in Path(path).stem and not any(ROOT.glob(path.rstrip("./"))):
                missing.append(path)
        for module in re.findall(r"python[\d.]* -m ((?:tests|raftmon)[\w.]*)", line):
            if importlib.util.find_spec(module) is None:
                missing.append(module)
        for name in re.findall(r"(?<![\w./-])raftmon(?:\.[a-zA-Z_]\w*)+", line):
            if not is_there(name):
                missing.append(name)
    assert missing == []


def is_there(name: str) -> bool:
    """Whether this is a module, or a name in one."""
    parts = name.split(".")
    for length in range(len(parts), 0, -1):
        try:
            found = importlib.import_module(".".join(parts[:length]))
        except ImportError:
            continue
        for part in parts[length:]:
            if not hasattr(found, part):
                return False
            found = getattr(found, part)
        return True
    return False


@pytest.mark.parametrize("name", MADE)
def test_what_a_program_writes_of_the_docs_is_today_s(name: str) -> None:
    page = (ROOT / "docs" / name).read_text()
    assert MADE[name](page) == page, "run: make docs"


def options_of(command: str) -> set[str]:
    return set(importlib.import_module(command_module(command)).parser()._option_string_actions)


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_every_command_and_option_is_there(page: Path) -> None:
    targets = set(re.findall(r"^([a-z][a-z-]*):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    wrong = []
    for line in code(page.read_text()):
        for target in re.findall(r"^(?:\$ )?make ([a-z][a-z-]*)", line):
            if target not in targets:
                wrong.append(f"make {target}")
        typed = re.match(r"(?:\$ |sudo )*raftmon ([a-z]+(?:-[a-z]+)*)\b(.*)", line)
        if typed is None:
            continue
        command, rest = typed.groups()
        if command not in COMMANDS:
            wrong.append(f"raftmon {command}")
            continue
        known = options_of(command) | (options_of("run") if " -- " in rest else set())
        rest = re.sub(r"(?<=--client )'[^']*'", "COMMAND", rest)  # the options of another program
        given = re.findall(r"(?<=\s)--[a-z][a-z-]*", rest.partition("  ")[0].partition(" # ")[0])
        wrong += [f"raftmon {command} {option}" for option in given if option not in known]
    assert wrong == []


OF_DOCKER = {"--device", "--shm-size", "--cap-add", "--network", "--privileged", "--security-opt"}


def test_every_option_that_a_sentence_names_is_there() -> None:
    known = OF_DOCKER.union(*map(options_of, COMMANDS))
    named = [(page.name, piece) for page in PAGES for piece in INLINE.findall(without_code(page.read_text()))]
    options = [(page, piece, re.match(r"--[a-z][a-z_-]*", piece)) for page, piece in named if "…" not in piece]
    assert [(page, piece) for page, piece, option in options if option and option[0] not in known] == []


def test_the_guide_to_a_first_test_builds_the_example() -> None:
    page, _ = split_first_test()
    shown = "\n\n".join(re.findall(r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL))
    example = (ROOT / "examples" / "tests" / "test_register.py").read_text()
    assert example.partition('"""\n\n')[2] == shown


def test_the_troubleshooting_page_quotes_messages_of_today() -> None:
    """Each message in the first column of its tables is part of one in the code, with "…" for what varies."""
    page = (ROOT / "docs" / "troubleshooting.md").read_text().partition("## The cluster does not start")[2]
    tops = ("adapters", "driver", "monitor", "setup")
    sources = [file.read_text() for top in tops for file in (ROOT / top).rglob("*.py")]
    code = re.sub(r'"\s*\n\s*f?"', "", "\n".join(sources))
    messages = [message for row in re.findall(r"^\| (`.+?) \|", page, re.MULTILINE) for message in INLINE.findall(row)]
    assert len(messages) > 10
    assert [one for one in messages if not re.search(re.escape(one).replace("…", ".+"), code)] == []


def test_every_picture_is_shown_on_a_page() -> None:
    text = "".join(page.read_text() for page in PAGES)
    assert [path.name for path in (ROOT / "docs" / "pictures").iterdir() if f"pictures/{path.name}" not in text] == []
