"""Installs Python packages into the checkout's .venv, with uv if possible, else with pip, which is slower.

uv is the one on PATH, or is fetched into .venv by the pip that comes with Python. It gets pip's configuration (package
index, certificates, proxy). This module needs only the standard library.
"""

from __future__ import annotations

import configparser
import contextlib
import os
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path

LOCK_FILE = "setup/constraints.txt"
"""The exact versions to install, which ``make lock`` writes. Commands run in the checkout, so the path is relative."""
NEWEST_PYTHON = (3, 14)
"""The newest Python for which the locked packages have wheels. ``make lock`` checks this and the next table."""
WITHOUT_WHEELS = {"lz4": "gcc", "orjson": "Rust (downloaded if missing)"}
"""The packages that have no wheels for the Python after that, each with the compiler that it needs."""
COMPILED = {"NetfilterQueue": "netfilterqueue", "python-iptables": "iptc"}
"""The packages that need a C compiler, with their modules. raftmon works without them, a little slower."""
_UNPACK_PIP_SCRIPT = """
import ensurepip, glob, os, sys, sysconfig, zipfile
folders = (sysconfig.get_config_var("WHEEL_PKG_DIR"), os.path.join(os.path.dirname(ensurepip.__file__), "_bundled"),
           "/usr/share/python-wheels")
wheels = [path for folder in folders if folder for path in sorted(glob.glob(os.path.join(folder, "pip-*.whl")))]
zipfile.ZipFile(wheels[0]).extractall(sys.argv[1])
"""
_UV_VARIABLE_BY_PIP_SETTING = {  # pip's settings, and uv's variables for the same
    "index-url": "UV_DEFAULT_INDEX",
    "extra-index-url": "UV_INDEX",
    "find-links": "UV_FIND_LINKS",
    "no-index": "UV_NO_INDEX",
    "trusted-host": "UV_INSECURE_HOST",
    "cert": "SSL_CERT_FILE",
    "proxy": "HTTPS_PROXY",
}
_INTO_VENV = {"PIP_USER": "0", "PIP_TARGET": "", "PIP_PREFIX": "", "PIP_ROOT": "", "PIP_PYTHON": ""}
"""Overrides the user's settings with which pip would install elsewhere."""

Runs = Callable[..., tuple[int, str]]
"""``Machine.run`` of raftmon.setup.host: runs a command, and returns its exit status and its output."""


def list_unbuilt(venv: Path) -> list[str]:
    """Return the packages of ``COMPILED`` that a virtual environment lacks."""
    return [name for name, module in COMPILED.items() if not any(venv.glob(f"lib*/python*/site-packages/{module}"))]


def _list_prebuilt(setup_cfg: Path) -> list[str]:
    """Return those of raftmon's dependencies that need no compiler."""
    parser = configparser.ConfigParser()
    parser.read(setup_cfg)
    lines = parser.get("options", "install_requires", fallback="").splitlines()
    return [line for line in lines if line and not line.startswith(tuple(COMPILED))]


def list_test_tools(setup_cfg: Path) -> list[str]:
    """Return the packages that ``make test`` needs besides raftmon's dependencies."""
    parser = configparser.ConfigParser()
    parser.read(setup_cfg)
    return list(filter(None, parser.get("options.extras_require", "test", fallback="").splitlines()))


def _read_pip_config(given: Mapping[str, str]) -> configparser.RawConfigParser:
    """Read pip's configuration files, from the locations that the environment ``given`` implies."""
    home = Path(given.get("HOME", "/"))
    folders = (
        *given.get("XDG_CONFIG_DIRS", "/etc/xdg").split(":"),
        given.get("XDG_CONFIG_HOME", str(home / ".config")),
    )
    files: list[str | Path] = [
        "/etc/pip.conf",
        *(Path(folder, "pip", "pip.conf") for folder in folders),
        home / ".pip" / "pip.conf",
    ]
    parser = configparser.RawConfigParser(strict=False)
    with contextlib.suppress(configparser.Error, OSError, UnicodeError):  # pip will say what is wrong with it
        parser.read([*files, given.get("PIP_CONFIG_FILE", "")])
    return parser


def uv_settings(given: Mapping[str, str]) -> dict[str, str]:
    """Translate pip's settings into uv's variables, except those that the environment ``given`` already has."""
    parser = _read_pip_config(given)
    settings = {"UV_SYSTEM_CERTS": "1"}
    for name, variable in _UV_VARIABLE_BY_PIP_SETTING.items():
        # As in pip, a PIP_ variable overrides the section [install], which overrides [global].
        configured = parser.get("install", name, fallback=parser.get("global", name, fallback=""))
        value = given.get(f"PIP_{name.upper().replace('-', '_')}") or configured
        if value and variable not in given:
            settings[variable] = " ".join(value.split())
    return settings


class Installer:
    """Installs packages into the environment whose Python is ``inner``. It may have no pip yet."""

    def __init__(self, run: Runs, python: str, inner: str, say: Callable[[str], None]) -> None:
        self._run = run
        self._python = python
        self._venv_python = inner
        self._say = say
        self._folder = Path(inner).parents[1]
        self._uv = self._find_uv() or self._fetch_uv()

    def _find_uv(self) -> str | None:
        own = str(self._folder / "bin" / "uv")
        return next((name for name in (own, "uv") if self._run([name, "--version"])[0] == 0), None)

    def _fetch_uv(self) -> str | None:
        """Install uv and return its path, or None. pip runs from its unpacked wheel, because ``ensurepip`` is slow."""
        self._say("fetching uv, which installs the rest (20 MB)")
        pip = str(self._folder / "pip-to-begin-with")
        if self._run([self._python, "-I", "-c", _UNPACK_PIP_SCRIPT, pip])[0] != 0:
            return None
        words = ["install", "-q", "--no-compile", "--no-cache-dir", "--disable-pip-version-check"]
        words += ["-c", LOCK_FILE, "uv"]
        status, _ = self._run([self._venv_python, "-m", "pip", *words], environment=_INTO_VENV | {"PYTHONPATH": pip})
        shutil.rmtree(pip, ignore_errors=True)
        return str(self._folder / "bin" / "uv") if status == 0 else None

    def without_compiler(self, *tools: str, quiet: bool) -> tuple[int, str]:
        """Install raftmon, ``tools`` and the dependencies that need no compiler. Return exit status and output."""
        if self._uv is not None:
            # A marker that is never true makes uv skip these packages.
            without = self._folder / "without.txt"
            without.write_text("".join(f"{name} ; python_version < '3'\n" for name in COMPILED))
            override = without.relative_to(self._folder.parent)  # uv would split an absolute path at its spaces
            environment = {"UV_OVERRIDE": str(override)}
            status, output = self._by_uv("pip", *tools, "-e", ".", quiet=quiet, environment=environment)
            if status == 0:
                return status, output

        dependencies = _list_prebuilt(self._folder.parent / "setup.cfg")
        status, output = self._by_pip(*dependencies, *tools, quiet=quiet)
        if status != 0:
            return status, output
        return self._by_pip("--no-deps", "-e", ".", quiet=quiet)

    def __call__(self, *words: str, quiet: bool = True) -> tuple[int, str]:
        """Run ``pip install WORDS``, and return the exit status and the output. If uv fails, pip is tried."""
        if self._uv is not None and (done := self._by_uv(*words, quiet=quiet))[0] == 0:
            return done
        return self._by_pip(*words, quiet=quiet)

    def _by_uv(self, *words: str, quiet: bool, environment: Mapping[str, str] | None = None) -> tuple[int, str]:
        """Run ``uv pip install WORDS``. uv's cache is in the checkout, where ``make clean`` removes it."""
        settings = uv_settings(os.environ) | dict(environment or {})
        if "UV_CACHE_DIR" not in os.environ:
            settings["UV_CACHE_DIR"] = str(self._folder.parent / ".cache" / "uv")

        command = [str(self._uv), "pip", "install", "-c", LOCK_FILE, "--python", self._venv_python, *words]
        status, output = self._run(command, quiet=quiet, environment=settings)
        if status != 0:
            self._say("uv could not; trying pip")
        return status, output

    def _by_pip(self, *words: str, quiet: bool) -> tuple[int, str]:
        if self._run([self._venv_python, "-m", "pip", "--version"])[0] != 0:
            self._run([self._venv_python, "-m", "ensurepip"])
        command = [self._venv_python, "-m", "pip", "install", "--disable-pip-version-check", "-c", LOCK_FILE, *words]
        cache = os.environ.get("PIP_CACHE_DIR", str(self._folder.parent / ".cache" / "pip"))
        return self._run(command, quiet=quiet, environment=_INTO_VENV | {"PIP_CACHE_DIR": cache})
