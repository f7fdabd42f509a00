"""Compiles modules to C (``loader.py`` loads them), on request or in the background after the first long command.

    python -m raftmon.setup.speedups.compiler                now, with one line of progress per module
    python -m raftmon.setup.speedups.compiler --background   the process that ``compile_afterwards`` starts

It downloads nothing, and writes only into the cache. raftmon also works without compiled modules, so a failure ends no
command. ``raftmon doctor`` reports it.
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from raftmon.setup.distributions import suggest_command
from raftmon.setup.errors import EXIT_INTERNAL, RaftmonError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.process import ownership, sandbox
from raftmon.setup.process.commands import step
from raftmon.setup.process.environment import build_installer_environment
from raftmon.setup.process.python_child import module_command
from raftmon.setup.speedups import loader
from raftmon.setup.util.cache import cache_home
from raftmon.setup.util.notices import announce
from raftmon.setup.util.temporary_folder import temporary_folder

_LASTED_S = 5.0
"""Shorter commands gain nothing from compiled modules."""
_FLAGS = ("-O2", "-g0", "-w", "-fPIC", "-fwrapv", "-DNDEBUG", "-shared")


@contextlib.contextmanager
def compile_afterwards() -> Iterator[None]:
    """If the block takes long, announce at its end that the missing modules are compiled in the background.

    The block may move into a sandbox, which no process outlives. So the compiler starts first, and waits for an order.
    """
    began_s = time.monotonic()
    orders = _start_in_background()
    if orders is None:
        yield
        return
    try:
        yield
        if time.monotonic() - began_s >= _LASTED_S:
            with contextlib.suppress(BrokenPipeError):
                os.write(orders, b"compile")
                announce("compiling faster modules into its cache, once, in the background")
    finally:
        os.close(orders)


def _start_in_background() -> int | None:
    """Return the pipe to a new compiler, or None if one is running, has failed before, or cannot work here."""
    if sandbox.inside() or find_blocker():
        return None
    reader, writer = os.pipe()
    try:
        loader.folder().mkdir(parents=True, exist_ok=True)
        with (loader.folder() / ".behind").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            subprocess.Popen(
                module_command("raftmon.setup.speedups.compiler", "--background"),
                stdin=reader,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
                cwd="/",
                env=os.environ | {"RAFTMON_CACHE": str(cache_home()), "PYTHONDONTWRITEBYTECODE": "1"},
                pass_fds=(lock.fileno(),),  # locked for as long as that process lives
            )
    except OSError:
        os.close(writer)
        return None
    finally:
        os.close(reader)
    return writer


def compile_missing(say: Callable[[str], None] = announce) -> None:
    """Compile all modules that have no compiled version yet. Raises RaftmonError with the reason if that fails.

    Each module appears by a rename, so this needs no lock, and never waits for a compiler in the background.
    """
    names = loader.missing()
    if not names:
        return
    compiler = _compiler()
    folder = loader.folder()
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with temporary_folder(".new-", folder) as scratch:
            # The tools' temporary files and Cython's bytecode stay in the cache too.
            environment = build_installer_environment({"TMPDIR": str(scratch), "PYTHONPYCACHEPREFIX": str(scratch)})
            environment.pop("PYTHONDONTWRITEBYTECODE", None)
            for number, name in enumerate(names, 1):
                if name in loader.missing():
                    say(f"compiling {name} ({number} of {len(names)})")
                    _compile(name, folder, compiler, environment)
        (folder / "failure").unlink(missing_ok=True)
    except OSError as error:
        raise RaftmonError(f"cannot write {folder}: {error.strerror}") from error
    sandbox.own_to_caller(folder)


def find_blocker() -> str:
    """Return which tool is missing, or why the last compilation in the background failed, or an empty text."""
    try:
        _compiler()
        return (loader.folder() / "failure").read_text()
    except RaftmonError as error:
        return str(error)
    except OSError:
        return ""


def _compiler() -> list[str]:
    """The C compiler. Raises RaftmonError where it, or Python's headers, are missing."""
    configured = shlex.split(os.environ.get("CC") or str(sysconfig.get_config_var("CC") or "cc"))
    compiler = next((words for words in (configured, ["cc"], ["gcc"]) if shutil.which(words[0])), None)
    if compiler is None:
        raise RaftmonError(f"there is no C compiler ({_suggest_packages('gcc', 'libc6-dev')})")
    if not Path(sysconfig.get_path("include"), "Python.h").is_file():
        headers = f"python{sysconfig.get_python_version()}-dev"
        raise RaftmonError(f"Python's headers are missing ({_suggest_packages(headers)})")
    return compiler


def _suggest_packages(*debian_packages: str) -> str:
    return suggest_command(debian_packages, lambda name: shutil.which(name) is not None)


def _compile(name: str, folder: Path, compiler: Sequence[str], environment: dict[str, str]) -> None:
    """Translate a module to C, compile it in a temporary folder, and replace its older versions in ``folder``."""
    top = Path(sys.modules["raftmon"].__path__[0]).parent
    with temporary_folder(".new-", folder) as scratch:
        c_file = scratch / "twin.c"
        module = scratch / "twin.so"
        _write_declarations(name, scratch)

        # C types are declared in the .pxd beside the source: annotations are for readers and mypy.
        options = (
            "-3",
            "-X",
            "annotation_typing=False",
            "--module-name",
            name,
            f"-I{scratch}",
            f"-I{top}",
            "-o",
            str(c_file),
        )
        cython = [sys.executable, "-m", "cython", *options, str(_copy_source(name, scratch))]
        step(cython, f"translate {name} to C", scratch, environment)

        include = f"-I{sysconfig.get_path('include')}"
        step([*compiler, *_FLAGS, include, str(c_file), "-o", str(module)], f"compile {name}", scratch, environment)

        # Builds of other sources stay, because several installations may share the cache.
        module.replace(folder / loader.file_name(name))


def _copy_source(name: str, folder: Path) -> Path:
    """Copy a module's source into ``folder``. The copy imports the compiled version of each module that it cimports."""
    source = loader.source(name)
    text = source.read_text("utf-8")
    for module in set(loader.cimports(name)).intersection(loader.TWINS):
        text = text.replace(f"from {module.replace('._', '.')} import ", f"from {module} import ")
    copy = folder / source.name
    copy.write_text(text, "utf-8")
    return copy


def _write_declarations(name: str, folder: Path) -> None:
    """Write into ``folder`` a .pxd for each Python module from which the compiled module ``name`` cimports classes."""
    for module_name, names in loader.cimports(name).items():
        if module_name in loader.TWINS:
            continue  # it has a .pxd of its own
        declarations = Path(folder, *module_name.split(".")).with_suffix(".pxd")
        declarations.parent.mkdir(parents=True, exist_ok=True)
        classes = [by_name(f"{module_name}:{imported}") for imported in sorted(names)]
        declarations.write_text("".join(map(_declare_struct, classes)))


def _declare_struct(cls: type) -> str:
    """Declare a Python class with slots as the C struct that it is in memory, which makes its attributes cheap."""
    name = cls.__name__
    # CPython lays out the slots of base classes first, and those of each class in sorted order.
    slots = [slot for base in reversed(cls.__mro__) for slot in sorted(getattr(base, "__slots__", ()))]

    c_members = ", ".join(f"*{slot}" for slot in slots)
    return f"""
cdef extern from *:
    '''
    typedef struct {{ PyObject_HEAD PyObject {c_members}; }} Raftmon{name};
    '''
    ctypedef class {cls.__module__}.{name} [object Raftmon{name}, check_size error]:
        cdef object {", ".join(slots)}
"""


def _lower_priority() -> None:
    """Run only when no other process needs the CPU."""
    os.nice(19)
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        Path("/proc/self/autogroup").write_text("19")  # otherwise each session gets an equal share (sched(7))


def _compile_if_ordered() -> None:
    """Compile if anything arrives on standard input before its end. A failure is recorded in a file."""
    if not sys.stdin.read():
        return
    _lower_priority()
    sandbox.own_to_caller(loader.folder())
    ownership.become_caller()
    try:
        compile_missing(lambda _words: None)
    except RaftmonError as error:
        with contextlib.suppress(OSError):
            (loader.folder() / "failure").write_text(str(error))


def main(argv: Sequence[str] | None = None) -> int:
    """Compile, and return the exit status: 0, or 70 if that failed."""
    parser = argparse.ArgumentParser(prog="python -m raftmon.setup.speedups.compiler", description=__doc__)
    parser.add_argument("--background", action="store_true")
    arguments = parser.parse_args(argv)
    if arguments.background:
        _compile_if_ordered()
        return 0
    try:
        compile_missing()
    except RaftmonError as error:
        announce(f"not compiled: {error}")
        return EXIT_INTERNAL
    return 0


if __name__ == "__main__":
    sys.exit(main())
