"""Stored results are parsed in one place, and nothing decides by searching a sentence (docs/architecture.md)."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmon.setup.util.events import _KINDS

ROOT = Path(__file__).parents[2]
SENTENCES = {"sentence", "anomaly", "finding", "blame", "remedy"}
OTHER_VARIABLES = {"finding", "blame"}
"""As local variables, these are records or sets."""
MAY_SEARCH = {
    "driver/storage/older_runs/": "upgrades the wording of earlier releases",
    "driver/tools/releases/atlas.py": "removes local paths from any text before it is published",
    "driver/storage/quotes.py": "removes private quotes from any text before it is shared",
    "driver/tools/trials/tables.py": "replaces the characters that XML forbids",
}
ORDINARY_WORDS = {"status", "script", "paused", "resumed", "flushed", "interrupted"}
"""These names of events have other meanings, too."""
TEXT_METHODS = {
    *("startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition", "split", "rsplit"),
    *("replace", "count", "find", "index"),
}
PATTERN_METHODS = {"search", "match", "fullmatch", "findall", "finditer", "sub"}
READERS = {"read", "load", "json_object", "open"}
FILE_TESTS = {"exists", "stat", "is_file", "is_symlink", "unlink"}


def get_name(node: ast.AST) -> object:
    """Return ``x`` of ``x``, ``a.x``, ``a["x"]``, ``a.get("x")``, and of one of these in ``str()`` or before ``or``."""
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=name)):
            return name
        case ast.Call(func=ast.Attribute(attr="get"), args=[ast.Constant(value=name), *_]):
            return name
        case (
            ast.Call(func=ast.Name(id="str"), args=[inner])
            | ast.Call(func=ast.Attribute(attr="lower", value=inner))
            | ast.BoolOp(values=[inner, *_])
        ):
            return get_name(inner)
    return None


def find_searched_sentences(source: str) -> Iterator[int]:
    for node in ast.walk(ast.parse(source)):
        searched = []
        match node:
            case ast.Call(func=ast.Attribute(attr=method, value=text)) if method in TEXT_METHODS:
                searched = [text]
            case ast.Call(func=ast.Attribute(attr=method), args=[*_, text]) if method in PATTERN_METHODS:
                searched = [text]
            case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=texts):
                searched = texts
        searched = [text for text in searched if not (isinstance(text, ast.Name) and text.id in OTHER_VARIABLES)]
        if any(get_name(text) in SENTENCES for text in searched):
            yield node.lineno


def find_readers_of_results(source: str, constant: str = "RESULTS", file: str = "results.json") -> Iterator[int]:
    def is_results(node: ast.AST) -> bool:
        return get_name(node) == constant or (isinstance(node, ast.Constant) and node.value == file)

    nodes = list(ast.walk(ast.parse(source)))
    only_tested = [node.value for node in nodes if isinstance(node, ast.Attribute) and node.attr in FILE_TESTS]
    for node in nodes:
        is_read = isinstance(node, ast.Call) and get_name(node.func) in READERS and any(map(is_results, node.args))
        is_path = isinstance(node, ast.BinOp) and is_results(node.right) and node not in only_tested
        if is_read or is_path:
            yield node.lineno


def find_readers_of_counters(source: str) -> Iterator[int]:
    return find_readers_of_results(source, "COUNTERS_FILE", "monitor.json")


def find_event_names(source: str) -> Iterator[int]:
    """Yield the lines with a literal that is an event's name, or the prefix of the events about nodes."""
    names = {*_KINDS, "node "} - ORDINARY_WORDS
    for number, line in enumerate(source.splitlines(), 1):
        if names.intersection(re.findall(r'"([^"]*)"', line)):
            yield number


def scan(find, *words: str) -> list[str]:
    """Return the places that ``find`` reports in the source files that have one of these words."""
    files = sorted(file for room in ("driver", "adapters", "monitor", "setup") for file in (ROOT / room).rglob("*.py"))
    sources = {file.relative_to(ROOT): file.read_text() for file in files}
    return [f"{name}:{line}" for name, text in sources.items() if any(map(text.count, words)) for line in find(text)]


@pytest.mark.slow
def test_only_the_recording_reads_results():
    places = scan(find_readers_of_results, "RESULTS", "results.json")
    single_fields = ["driver/storage/run_folder.py", "driver/storage/older_runs/config.py"]  # below the Recording
    assert {place.partition(":")[0] for place in places} == {"driver/storage/recording.py", *single_fields}


@pytest.mark.slow
def test_only_the_recording_reads_the_monitors_counters():
    places = scan(find_readers_of_counters, "COUNTERS_FILE", "monitor.json")
    writers = ["driver/tools/step/faults.py", "monitor/process.py"]
    others = [*writers, "driver/analysis/account/reading.py"]  # it only asks whether the file has changed
    assert sorted(place.partition(":")[0] for place in places) == sorted(["driver/storage/recording.py", *others])


@pytest.mark.slow
def test_only_the_records_know_the_names_of_events():
    places = scan(find_event_names, '"')
    places += [f"{file}:{line}" for file in ROOT.glob("driver/**/*.js") for line in find_event_names(file.read_text())]
    assert {place.partition(":")[0] for place in places} == {"setup/util/events.py"}


@pytest.mark.slow
def test_only_older_runs_are_understood_by_their_sentences():
    places = scan(find_searched_sentences, *SENTENCES)
    assert [place for place in places if not place.startswith(tuple(MAY_SEARCH))] == [], "add a field instead"


@pytest.mark.parametrize(
    ("find", "source", "is_found"),
    [
        (find_readers_of_results, "folder.read(RESULTS)", True),
        (find_readers_of_results, "json_object(path / 'results.json')", True),
        (find_readers_of_results, "(folder.path / RESULTS).read_text()", True),
        (find_readers_of_results, "(folder.path / RESULTS).exists()", False),
        (find_readers_of_results, "folder.save(RESULTS, content)", False),
        (find_readers_of_counters, "folder.load('monitor.json')", True),
        (find_readers_of_counters, "recording.counters", False),
        (find_event_names, 'if (event === "node paused") {', True),
        (find_event_names, 'name.startswith("node ")', True),
        (find_event_names, "isinstance(event, NodePaused)", False),
        (find_searched_sentences, "'lost' in result.sentence", True),
        (find_searched_sentences, "row['sentence'].removeprefix('valid: ')", True),
        (find_searched_sentences, "PATTERN.search(str(example.get('sentence')))", True),
        (find_searched_sentences, "result.sentence.lower().startswith(word)", True),
        (find_searched_sentences, "print(result.sentence, 'lost' in result.details)", False),
    ],
)
def test_a_second_reader_is_recognized(find, source, is_found):
    assert bool(list(find(source))) == is_found
