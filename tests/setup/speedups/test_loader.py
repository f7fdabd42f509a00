"""Compiled twins: taken where they were made of this very source, and made by one builder at a time."""

import importlib
import io
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftmon.setup.errors import RaftmonError
from raftmon.setup.speedups import compiler, loader
from tests.support.machine import needs_compiler

NAME = "raftmon.monitor.packets._small"


@pytest.fixture
def small(tmp_path, monkeypatch):
    """One small twin, and a cache of its own."""
    source = tmp_path / "small.py"
    source.write_text("def answer():\n    one = 41\n    return one + 1\n")
    monkeypatch.setenv("RAFTMON_CACHE", str(tmp_path / "cache"))
    monkeypatch.delenv("RAFTMON_INTERPRETED", raising=False)
    monkeypatch.setattr(loader, "TWINS", (NAME,))
    monkeypatch.setattr(loader, "source", lambda name: source)
    monkeypatch.setattr(compiler, "_FLAGS", ("-O0", "-w", "-fPIC", "-shared"))

    def forget():
        loader.file_name.cache_clear()
        loader.twin.cache_clear()
        sys.modules.pop(NAME, None)

    forget()
    yield source
    forget()


@pytest.mark.slow
def test_what_was_compiled_is_taken_until_its_source_changes(small, monkeypatch):
    assert loader.twin(NAME) is None
    assert loader.missing() == [NAME]
    messages = []
    compiler.compile_missing(messages.append)
    assert messages == [f"compiling {NAME} (1 of 1)"]
    loader.twin.cache_clear()
    assert loader.twin(NAME).answer() == 42
    compiler.compile_missing(messages.append)
    assert len(messages) == 1
    monkeypatch.setenv("RAFTMON_INTERPRETED", "1")
    assert not loader.is_built(NAME)
    monkeypatch.delenv("RAFTMON_INTERPRETED")
    small.write_text("def answer():\n    return 43\n")
    loader.file_name.cache_clear()
    assert loader.missing() == [NAME]
    compiler.compile_missing(messages.append)
    assert loader.missing() == []
    builds = [path for path in loader.folder().iterdir() if path.name.startswith("_small")]
    assert len(builds) == 2, "another release that shares the cache still needs the first"


@pytest.mark.slow
def test_two_builders_do_not_wait_for_each_other_and_what_an_interrupted_one_left_goes(small):
    left = loader.folder() / ".new-interrupted"
    left.mkdir(parents=True)
    os.utime(left, (0, 0))
    both_compile = threading.Barrier(2, timeout=60)
    with ThreadPoolExecutor() as pool:
        list(pool.map(compiler.compile_missing, [lambda _words: both_compile.wait()] * 2))
    assert [path.name for path in loader.folder().iterdir()] == [loader.file_name(NAME)]


@pytest.mark.slow
def test_a_source_that_does_not_compile_is_told_with_its_place(small):
    small.write_text("def answer(:\n")
    with pytest.raises(RaftmonError, match="_small"):
        compiler.compile_missing(lambda words: None)
    assert loader.missing() == [NAME]


@pytest.mark.extended  # needs a compiler
def test_without_a_compiler_that_is_said(small, monkeypatch):
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setenv("CC", "/nowhere/cc")
    with pytest.raises(RaftmonError, match="no C compiler"):
        compiler.compile_missing()


@pytest.mark.slow
def test_the_background_compiles_only_on_order_and_keeps_its_failure(small, monkeypatch):
    monkeypatch.setattr(compiler, "_lower_priority", lambda: None)
    monkeypatch.delenv("SUDO_UID", raising=False)

    def run_with(order):
        monkeypatch.setattr(sys, "stdin", io.StringIO(order))
        compiler.main(["--background"])

    run_with("")
    assert loader.missing() == [NAME]
    monkeypatch.setenv("CC", "false")
    run_with("compile")
    assert "false ended with 1" in compiler.find_blocker()
    monkeypatch.delenv("CC")
    run_with("compile")
    assert loader.missing() == []
    assert compiler.find_blocker() == ""


@pytest.fixture
def background(tmp_path, monkeypatch):
    """The processes that were started as compilers. Each prints its cache and its order."""
    started = []
    popen = subprocess.Popen

    def start(_command, **options):
        options |= {"stdout": subprocess.PIPE, "text": True}
        started.append(popen(["sh", "-c", 'echo "$RAFTMON_CACHE"; cat'], **options))

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTMON_CACHE", "relative")
    monkeypatch.setattr(compiler, "_compiler", list)
    monkeypatch.setattr(compiler.subprocess, "Popen", start)
    return started


@pytest.mark.parametrize(("long_s", "order", "lines"), [(0, "compile", 1), (3600, "", 0)])
def test_one_compiler_works_after_a_long_command_and_is_announced(
    background, monkeypatch, capsys, long_s, order, lines
):
    monkeypatch.setattr(compiler, "_LASTED_S", long_s)
    with compiler.compile_afterwards(), compiler.compile_afterwards():
        (process,) = background
    assert process.communicate()[0] == f"{os.getcwd()}/relative\n{order}"
    assert capsys.readouterr().err.count("in the background") == lines


def test_a_compilation_that_has_failed_is_not_repeated_after_each_command(background):
    loader.folder().mkdir(parents=True)
    (loader.folder() / "failure").write_text("cc ended with 1")
    with compiler.compile_afterwards():
        assert background == []


CHECKER = "raftmon.monitor.raft.conformance._checker"


def test_a_module_is_compiled_after_those_that_it_cimports():
    for position, name in enumerate(loader.TWINS):
        assert set(loader.cimports(name)).isdisjoint(loader.TWINS[position:]), name


@pytest.mark.parametrize("changed", ["monitor/raft/_group.pxd", "monitor/raft/evidence.py"])
def test_a_module_is_outdated_if_a_layout_that_it_relies_on_changes(monkeypatch, changed):
    before = loader.file_name.__wrapped__(CHECKER)
    read = Path.read_bytes
    monkeypatch.setattr(Path, "read_bytes", lambda path: read(path) + b"#" * path.match(changed))
    assert loader.file_name.__wrapped__(CHECKER) != before


@needs_compiler
def test_a_module_is_not_used_without_one_that_it_cimports(monkeypatch):
    load = loader.twin
    assert load(CHECKER) is not None
    monkeypatch.setattr(loader, "twin", lambda name: None if name.endswith("._group") else load(name))
    assert load.__wrapped__(CHECKER) is None


@needs_compiler
@pytest.mark.parametrize("name", loader.TWINS)
def test_each_module_is_compiled_and_loads(name):
    """Otherwise the tests that compare both versions would compare Python with itself."""
    # Its compiled version imports it, so it comes first, as it does in a run.
    importlib.import_module("raftmon.adapters.etcd.codec.head_scan")

    assert loader.twin(name) is not None, "run python -m raftmon.setup.speedups.compiler"
