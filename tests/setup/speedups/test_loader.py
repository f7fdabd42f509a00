"""Compiled twins: taken where they were made of this very source, and made by one builder at a time."""

import importlib
import os
import subprocess
import sys
import threading

import pytest

from raftmon.setup.errors import RaftmonError
from raftmon.setup.speedups import compiler, loader
from tests.machine import needs_compiler

NAME = "raftmon.monitor.packets._small"


@pytest.fixture
def small(tmp_path, monkeypatch):
    """One small twin, and a cache of its own."""
    pytest.importorskip("Cython")
    source = tmp_path / "_small.pyx"
    source.write_text("def answer():\n    cdef int one = 41\n    return one + 1\n")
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
    said = []
    compiler.compile_missing(said.append)
    assert said == [f"compiling {NAME} (1 of 1)"]
    loader.twin.cache_clear()
    assert loader.twin(NAME).answer() == 42
    compiler.compile_missing(said.append)
    assert len(said) == 1
    monkeypatch.setenv("RAFTMON_INTERPRETED", "1")
    assert not loader.is_built(NAME)
    monkeypatch.delenv("RAFTMON_INTERPRETED")
    small.write_text("def answer():\n    return 43\n")
    loader.file_name.cache_clear()
    assert loader.missing() == [NAME]
    compiler.compile_missing(said.append)
    assert len([path for path in loader.folder().iterdir() if path.name.startswith("_small")]) == 1


@pytest.mark.slow
def test_two_builders_compile_once_and_what_an_interrupted_one_left_goes(small):
    left = loader.folder() / ".new-interrupted"
    left.mkdir(parents=True)
    os.utime(left, (0, 0))
    said = []
    builders = [threading.Thread(target=compiler.compile_missing, args=(said.append,)) for _ in range(2)]
    for builder in builders:
        builder.start()
    for builder in builders:
        builder.join()
    assert len(said) == 1
    assert not left.exists()


@pytest.mark.slow
def test_a_source_that_does_not_compile_is_told_with_its_place(small):
    small.write_text("def answer(:\n")
    with pytest.raises(RaftmonError, match="_small"):
        compiler.compile_missing(lambda words: None)
    assert loader.missing() == [NAME]


@pytest.mark.extended  # needs Cython
def test_without_a_compiler_that_is_said(small, monkeypatch):
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setenv("CC", "/nowhere/cc")
    with pytest.raises(RaftmonError, match="no C compiler"):
        compiler.compile_missing()


@pytest.mark.slow
def test_behind_a_command_that_lasted_it_is_done_and_a_failure_is_kept(small, monkeypatch):
    monkeypatch.setattr(compiler, "_lower_priority", lambda: None)
    monkeypatch.setattr(loader, "sources_left", bool)
    quick = subprocess.Popen([sys.executable, "-c", ""])
    quick.wait()
    compiler._behind(quick.pid)
    assert loader.missing() == [NAME]
    monkeypatch.setattr(compiler, "_LASTED_S", 0.0)
    monkeypatch.setenv("CC", "false")
    compiler._behind(quick.pid)
    assert "false ended with 1" in compiler.last_failure()
    monkeypatch.delenv("CC")
    compiler._behind(quick.pid)
    assert loader.missing() == []
    assert compiler.last_failure() == ""


@pytest.mark.extended  # needs Cython
def test_only_one_process_waits_for_the_end_of_a_command(small, monkeypatch):
    began = []
    monkeypatch.setattr(compiler.sandbox, "inside", bool)
    command = [sys.executable, "-c", "import sys; sys.stdin.read()"]
    reader, writer = os.pipe()
    popen = subprocess.Popen

    def start(_command, **options):
        began.append(popen(command, **(options | {"stdin": reader})))
        return began[-1]

    monkeypatch.setattr(compiler.subprocess, "Popen", start)
    compiler.compile_behind()
    compiler.compile_behind()
    assert len(began) == 1
    os.close(writer)
    began[0].wait()
    compiler.compile_behind()
    assert len(began) == 2
    began[1].wait()
    os.close(reader)


@needs_compiler
@pytest.mark.parametrize("name", loader.TWINS)
def test_each_module_is_compiled_and_loads(name):
    """Otherwise the tests that compare both versions would compare Python with itself."""
    # Their compiled versions import them, so they come first, as they do in a run.
    importlib.import_module("raftmon.monitor.recorder.pipe")
    importlib.import_module("raftmon.adapters.etcd.codec.head_scan")

    assert loader.twin(name) is not None, "run python -m raftmon.setup.speedups.compiler"


def test_the_compiler_in_the_background_gets_a_relative_cache_as_an_absolute_path(tmp_path, monkeypatch):
    started = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTMON_CACHE", "relative")
    monkeypatch.setattr(compiler.sandbox, "inside", lambda: False)
    monkeypatch.setattr(compiler.subprocess, "Popen", lambda _command, **options: started.append(options))
    compiler.compile_behind()
    assert [options["env"]["RAFTMON_CACHE"] for options in started] == [str(tmp_path / "relative")]
