"""Compiles modules to C (``loader.py`` loads them), on request or in the background after the first long command.

    python -m raftmon.setup.speedups.compiler                 now, with one line of progress per module
    python -m raftmon.setup.speedups.compiler --after PID     after that process, if it ran for 5 s; lowest priority

raftmon also works without compiled modules, so a failure ends no command. ``raftmon doctor`` reports it.
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import importlib.util
import os
import select
import shlex
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from raftmon.setup.binaries.unpack import library
from raftmon.setup.distributions import suggest_command
from raftmon.setup.errors import EXIT_INTERNAL, RaftmonError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.process import ownership, sandbox
from raftmon.setup.process.commands import step
from raftmon.setup.process.python_child import module_command
from raftmon.setup.speedups import loader
from raftmon.setup.util import syscalls
from raftmon.setup.util.cache import CHECKOUT, cache_home, ensure_entry, file_lock
from raftmon.setup.util.notices import announce
from raftmon.setup.util.temporary_folder import temporary_folder

_LASTED_S = 5.0
"""Shorter commands gain nothing from compiled modules."""
_FLAGS = ("-O2", "-g0", "-w", "-fPIC", "-fwrapv", "-DNDEBUG", "-shared")


def compile_behind() -> None:
    """Start a process that compiles the missing modules after this process has ended, and return at once.

    Does nothing in a sandbox, which ends with its processes, or if another process already waits or compiles.
    """
    if sandbox.inside():
        return
    with contextlib.suppress(OSError):
        loader.folder().mkdir(parents=True, exist_ok=True)
        with (loader.folder() / ".behind").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            subprocess.Popen(
                module_command("raftmon.setup.speedups.compiler", "--after", str(os.getpid())),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
                cwd="/",
                env=_make_background_environment(),
                pass_fds=(lock.fileno(),),  # locked for as long as that process lives
            )


def _make_background_environment() -> dict[str, str]:
    """Return the environment for a process that starts in another folder, and may outlive a command under sudo."""
    environment = dict(os.environ)
    if environment.get("RAFTMON_CACHE"):
        environment["RAFTMON_CACHE"] = str(cache_home())
    if ownership.find_caller() is not None:
        environment["PYTHONDONTWRITEBYTECODE"] = "1"
    return environment


def compile_missing(say: Callable[[str], None] = announce) -> None:
    """Compile all modules that have no compiled version yet. Raises RaftmonError with the reason if that fails."""
    if not loader.missing():
        return
    compiler = _compiler()
    folder = loader.folder()
    try:
        with file_lock(folder / ".lock", "compiling modules"):
            names = loader.missing()
            cython_path = _cython() if names else ""
            for number, name in enumerate(names, 1):
                say(f"compiling {name} ({number} of {len(names)})")
                _compile(name, folder, compiler, cython_path)
            (folder / "failure").unlink(missing_ok=True)
    except OSError as error:
        raise RaftmonError(f"cannot write {folder}: {error.strerror}") from error
    sandbox.own_to_caller(folder)


def last_failure() -> str:
    """Return why the last compilation in the background failed, or an empty text."""
    try:
        return (loader.folder() / "failure").read_text()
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
    command = suggest_command(debian_packages, lambda name: shutil.which(name) is not None)
    return command or f"apt install {' '.join(debian_packages)}"


def _cython() -> str:
    """Return the folder to add to PYTHONPATH for Cython, which is fetched if necessary. Empty if it is installed."""
    if importlib.util.find_spec("Cython") is not None:
        return ""
    tools = cache_home() / "toolchains"
    version = _read_cython_pin()
    module = ensure_entry(
        tools, f"cython-{version}", "Cython/__init__.py", lambda new: library(new, f"Cython=={version}")
    )
    return str(module.parents[1])


def _read_cython_pin() -> str:
    """Return the version of Cython in setup/constraints.txt, which wheels have too."""
    pins = (Path(__file__).parents[1] / "constraints.txt").read_text().split()
    return next(pin.removeprefix("cython==") for pin in pins if pin.startswith("cython=="))


def _compile(name: str, folder: Path, compiler: Sequence[str], cython_path: str) -> None:
    """Translate a module to C, compile it in a temporary folder, and replace its older versions in ``folder``."""
    top = Path(sys.modules["raftmon"].__path__[0]).parent
    with temporary_folder(".new-", folder) as scratch:
        c_file = scratch / "twin.c"
        module = scratch / "twin.so"
        _write_declarations(name, scratch)

        # C types are declared, in the source or the .pxd beside it: annotations are for readers and mypy.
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
        environment = os.environ | ({"PYTHONPATH": cython_path} if cython_path else {})
        cython = [sys.executable, "-m", "cython", *options, str(loader.source(name))]
        step(cython, f"translate {name} to C", scratch, environment)

        include = f"-I{sysconfig.get_path('include')}"
        step([*compiler, *_FLAGS, include, str(c_file), "-o", str(module)], f"compile {name}", scratch)

        target = folder / loader.file_name(name)
        # Remove the builds of older sources for this Python. The names are MODULE-DIGEST.PYTHON_TAG.so.
        for old in folder.glob(f"{name.rpartition('.')[2]}-*{target.suffixes[0]}{target.suffix}"):
            if old != target:
                old.unlink(missing_ok=True)
        module.replace(target)


def _write_declarations(name: str, folder: Path) -> None:
    """Write into ``folder`` a .pxd for each Python module from which the compiled module ``name`` cimports classes."""
    for module_name, names in loader.cimports(name).items():
        declarations = Path(folder, *module_name.split(".")).with_suffix(".pxd")
        declarations.parent.mkdir(parents=True, exist_ok=True)
        # A constructor ``new_X`` is declared together with its class X.
        classes = [by_name(f"{module_name}:{imported}") for imported in names if not imported.startswith("new_")]
        declarations.write_text("".join(map(_declare_struct, classes)))


def _declare_struct(cls: type) -> str:
    """Declare a Python class with slots as the C struct that it is in memory, which makes its attributes cheap.

    ``new_X(X, ...)`` makes an object of a dataclass from all its fields.
    """
    name = cls.__name__
    fields = getattr(cls, "__match_args__", ())
    # CPython lays out the slots of base classes first, and those of each class in sorted order.
    slots = [slot for base in reversed(cls.__mro__) for slot in sorted(getattr(base, "__slots__", ()))]

    c_members = ", ".join(f"*{slot}" for slot in slots)
    c_parameters = ", ".join(f"PyObject *{parameter}" for parameter in ("cls", *fields))
    c_assignments = " ".join(f"made->{field} = Py_NewRef({field});" for field in fields)
    cython_parameters = ", ".join(f"object {parameter}" for parameter in ("cls", *fields))
    return f"""
cdef extern from *:
    '''
    typedef struct {{ PyObject_HEAD PyObject {c_members}; }} Raftmon{name};
    static inline PyObject *raftmon_new_{name}({c_parameters}) {{
        Raftmon{name} *made = (Raftmon{name} *) PyType_GenericAlloc((PyTypeObject *) cls, 0);
        if (made) {{ {c_assignments} }}
        return (PyObject *) made;
    }}
    '''
    ctypedef class {cls.__module__}.{name} [object Raftmon{name}, check_size error]:
        cdef object {", ".join(slots)}
    {name} new_{name} "raftmon_new_{name}" ({cython_parameters})
"""


def _wait_for(pid: int) -> None:
    try:
        descriptor = syscalls.pidfd_open(pid)
    except OSError:  # it has ended
        return
    select.select([descriptor], [], [])
    os.close(descriptor)


def _lower_priority() -> None:
    """Run only when no other process needs the CPU."""
    os.nice(19)
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def _behind(pid: int) -> None:
    """Wait for the end of process ``pid``, then compile if it ran long enough. A failure is recorded in a file."""
    _lower_priority()
    began = time.monotonic()
    _wait_for(pid)
    if time.monotonic() - began < _LASTED_S:
        return

    try:
        # The first setup postpones the packages that need a compiler.
        try:
            if loader.sources_left() and CHECKOUT is not None:
                step([sys.executable, str(CHECKOUT / "setup" / "install.py"), "--rest"], "install the rest", Path("/"))
        finally:
            ownership.become_caller()
        compile_missing(lambda _words: None)
    except RaftmonError as error:
        with contextlib.suppress(OSError):
            loader.folder().mkdir(parents=True, exist_ok=True)
            (loader.folder() / "failure").write_text(str(error))


def main(argv: Sequence[str] | None = None) -> int:
    """Compile, and return the exit status: 0, or 70 if that failed."""
    parser = argparse.ArgumentParser(prog="python -m raftmon.setup.speedups.compiler", description=__doc__)
    parser.add_argument("--after", type=int, metavar="PID")
    arguments = parser.parse_args(argv)
    if arguments.after is not None:
        _behind(arguments.after)
        return 0
    try:
        compile_missing()
    except RaftmonError as error:
        announce(f"not compiled: {error}")
        return EXIT_INTERNAL
    return 0


if __name__ == "__main__":
    sys.exit(main())
