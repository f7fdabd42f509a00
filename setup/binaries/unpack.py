"""Fetches packages of Debian and PyPI, checks them, and unpacks them into a folder.

Nothing is installed and no maintainer script runs, so this needs no root and starts no service. A Debian package must
have a pinned checksum, or the one in the signed list of a named suite. The host's own suite is never used.
Pinned packages can be fetched on any Linux. apt and dpkg are used if the host has them.
"""

from __future__ import annotations

import functools
import hashlib
import io
import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import last_words, step, try_command
from raftmon.setup.process.environment import build_installer_environment
from raftmon.setup.util.cache import file_lock

MIRROR_VARIABLE = "RAFTMON_DEBIAN_MIRROR"
_PUBLIC_ARCHIVE = "http://deb.debian.org/debian"
_LIBRARIES = {
    "java": re.compile(r"^lib[a-z0-9.+-]+-java$"),
    "system": re.compile(r"^(lib(?![a-z0-9.+-]+-perl$)[a-z0-9.+-]+|zlib1g|erlang-[a-z0-9-]+)$"),
}
_FIELD = re.compile(r"^([\w-]+): (.*)$", re.MULTILINE)
_FIRST_ALTERNATIVE = re.compile(r"(?:^|,) *([a-z0-9.+-]+)")
_LONGEST_DOWNLOAD_S = 600.0
_LONGEST_UPDATE_S = 300.0
_LISTS_LAST_S = 24 * 3600.0
_KEYRING = Path("/usr/share/keyrings/debian-archive-keyring.gpg")
_NAME = re.compile(r"^[a-z]{2,20}$")
_APT_HELPER = Path("/usr/lib/apt/apt-helper")
_APT_FAILURE = re.compile(r"Failed to fetch (\S+) +(.*)")
_LONGEST_SILENCE_S = 60.0
_AR_MAGIC = b"!<arch>\n"
_AR_HEADER_BYTES = 60
_AR_SIZE_FIELD = slice(48, 58)


class Suite:
    """A Debian suite (``trixie``, ``sid``) for apt, whose state is in ``folder``, separate from the machine's."""

    def __init__(self, name: str, folder: Path, architecture: str = "") -> None:
        if not _NAME.match(name):
            raise RaftmonError(f"{name!r} is no name of a Debian suite")
        self.name = name
        self._folder = folder / name
        self._architecture = architecture

    @property
    def options(self) -> list[str]:
        """The options that make an apt command use only this suite."""
        foreign = [f"-oAPT::{option}={self._architecture}" for option in ("Architecture", "Architectures")]
        return [
            *(foreign if self._architecture else ()),
            f"-oDir::Etc::sourcelist={self._folder / 'suite.sources'}",
            "-oDir::Etc::sourceparts=/dev/null",
            "-oDir::Etc::preferences=/dev/null",
            "-oDir::Etc::preferencesparts=/dev/null",
            f"-oDir::State::Lists={self._folder / 'lists'}",
            "-oDir::State::status=/dev/null",
            f"-oDir::Cache={self._folder / 'cache'}",
            "-oAPT::Sandbox::User=",
        ]

    def update(self) -> None:
        """Fetch the suite's lists if they are older than a day. Raises RaftmonError if that fails."""
        if self._fresh():
            return
        try:
            with file_lock(self._folder / "lock", f"fetching the package lists of Debian {self.name}"):
                if not self._fresh():
                    self._update()
        except OSError as error:
            raise RaftmonError(f"cannot write apt's lists of {self.name} into {self._folder}: {error}") from error

    def list_files(self, packages: Sequence[str], libraries: str = "") -> dict[str, str]:
        """Return the packages' paths in the archive, with their SHA-256. Raises RaftmonError.

        ``libraries`` adds dependencies: ``java`` (Java libraries) or ``system`` (the C library and all others).
        """
        files = {}
        wanted = list(packages)
        for name in wanted:  # grows by the dependencies
            if name not in self._records:
                raise RaftmonError(f"Debian {self.name} has no package {name}")
            fields = dict(_FIELD.findall(self._records[name]))
            files[fields["Filename"]] = fields["SHA256"]

            dependencies = _FIRST_ALTERNATIVE.findall(f"{fields.get('Pre-Depends', '')},{fields.get('Depends', '')}")
            for dependency in dependencies:
                is_library = libraries and _LIBRARIES[libraries].match(dependency)
                if is_library and dependency in self._records and dependency not in wanted:
                    wanted.append(dependency)
        return files

    @functools.cached_property
    def _records(self) -> dict[str, str]:
        """The text of each package's record in the lists. Virtual packages have none."""
        if shutil.which("apt-get") is None:
            raise RaftmonError(f"only apt can read the package lists of Debian {self.name}, and this host has none")
        self.update()
        records = step(["apt-cache", *self.options, "dumpavail"], "read apt's lists").split("\n\n")
        return {record.partition("\n")[0].removeprefix("Package: "): record for record in records}

    def _fresh(self) -> bool:
        try:
            return time.time() - (self._folder / "updated").stat().st_mtime < _LISTS_LAST_S
        except OSError:
            return False

    def _update(self) -> None:
        (self._folder / "lists" / "partial").mkdir(parents=True, exist_ok=True)
        (self._folder / "cache" / "archives" / "partial").mkdir(parents=True, exist_ok=True)
        (self._folder / "suite.sources").write_text(self._source(archive()))
        command = ["apt-get", "-q", *self.options, "-oAPT::Update::Error-Mode=any", "update"]
        step(command, f"fetch the package lists of Debian {self.name}", longest_s=_LONGEST_UPDATE_S)
        (self._folder / "updated").touch()

    def _source(self, uri: str) -> str:
        keyring = f"Signed-By: {_KEYRING}\n" if _KEYRING.is_file() else ""
        return f"Types: deb\nURIs: {uri}\nSuites: {self.name}\nComponents: main\n{keyring}"


def archive() -> str:
    """Return the address of a Debian mirror: the user's choice, else that of the host's apt, else the public one."""
    if mirror := os.environ.get(MIRROR_VARIABLE):
        return mirror
    if shutil.which("apt-get") is None:
        return _PUBLIC_ARCHIVE

    form = "$(ORIGIN)\t$(LABEL)\t$(COMPONENT)\t$(REPO_URI)"
    process = try_command(
        ["apt-get", "indextargets", "--format", form, "Created-By: Packages"], "ask apt for its archive"
    )
    return debian_archive([line.split("\t") for line in process.stdout.splitlines()]) or _PUBLIC_ARCHIVE


def debian_archive(rows: Sequence[Sequence[str]]) -> str | None:
    """Return the first Debian archive, without the security one, of (origin, label, component, uri) rows, or None."""
    for row in rows:
        match row:
            case ["Debian", "Debian", "main", uri]:
                return uri
    return None


@dataclass(frozen=True, slots=True)
class Origin:
    """The source of an unpacked tree, and the SHA-256 of each file that was fetched (checked against its index)."""

    source: str
    sha256: dict[str, str] = field(default_factory=dict)


def debian(folder: Path, *packages: str, suite: Suite, libraries: str = "") -> Origin:
    """Unpack the current packages of a suite into ``folder``, and return their origin. Raises RaftmonError."""
    checksums = from_pool(folder, suite.list_files(packages, libraries), archive())
    return Origin(f"Debian {suite.name}'s {packages[0]}", checksums)


def from_pool(folder: Path, files: Mapping[str, str], mirror: str) -> dict[str, str]:
    """Unpack packages (path in the mirror -> SHA-256), and return the SHA-256 by file name. Raises RaftmonError."""
    with tempfile.TemporaryDirectory(prefix=".debs-", dir=folder) as downloads:
        for package in download_packages(mirror, files, Path(downloads)):
            _extract_package(package, folder)
    _keep_links_inside(folder)
    return {Path(path).name: digest for path, digest in files.items()}


def download_packages(mirror: str, files: Mapping[str, str], folder: Path) -> list[Path]:
    """Download ``files`` (path in the mirror -> SHA-256) into ``folder``, and return their local paths.

    Raises RaftmonError if a file is missing or has another checksum.
    """
    downloads = [(f"{mirror.rstrip('/')}/{path}", folder / Path(path).name, digest) for path, digest in files.items()]
    if _APT_HELPER.exists():  # it knows the proxy of the host's apt
        _download_with_apt(downloads)
    else:
        for url, target, digest in downloads:
            _download(url, target, digest)
    return [target for _, target, _ in downloads]


def _download_with_apt(downloads: list[tuple[str, Path, str]]) -> None:
    """Download each (URL, local path, SHA-256) with apt's helper, which verifies the checksums."""
    command = [str(_APT_HELPER), "-oAPT::Sandbox::User=", "download-file"]
    for url, target, digest in downloads:
        command += [url, str(target), f"SHA256:{digest}"]

    done = try_command(command, "download Debian's packages", environment=os.environ | {"LC_ALL": "C"})
    if done.returncode != 0:
        failure = _APT_FAILURE.search(done.stderr)
        reason = f"{failure[1]}: {failure[2]}" if failure else f"Debian's packages: {last_words(done)}"
        raise RaftmonError(f"cannot download {reason}")


def _download(url: str, target: Path, digest: str) -> None:
    import http.client  # every command imports this module, and few download anything
    import urllib.request

    try:
        with urllib.request.urlopen(url, timeout=_LONGEST_SILENCE_S) as response, target.open("wb") as file:
            shutil.copyfileobj(response, file)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise RaftmonError(f"cannot download {url}: {error}") from error

    if hashlib.sha256(target.read_bytes()).hexdigest() != digest:
        raise RaftmonError(f"cannot download {url}: the file does not have the expected SHA-256 {digest}")


def _extract_package(package: Path, folder: Path) -> None:
    """Unpack the files of a verified package into ``folder``. No maintainer script runs. Raises RaftmonError."""
    if shutil.which("dpkg-deb"):
        step(["dpkg-deb", "-x", package, folder], f"unpack {package.name}")
        return

    import tarfile

    try:
        with tarfile.open(fileobj=io.BytesIO(_read_data_member(package)), mode="r|*") as archive:
            # Python 3.14's default refuses absolute links, which packages have. Before 3.11.4 there are no filters.
            archive.extraction_filter = getattr(tarfile, "tar_filter", None)
            archive.extractall(folder)
    except (tarfile.TarError, ValueError) as error:
        raise RaftmonError(f"cannot unpack {package.name}: {error}") from error


def _read_data_member(package: Path) -> bytes:
    """Return the compressed tar file in a package, which is an ar archive (deb(5)). Raises ValueError."""
    with package.open("rb") as file:
        if file.read(len(_AR_MAGIC)) == _AR_MAGIC:
            while header := file.read(_AR_HEADER_BYTES):
                size = int(header[_AR_SIZE_FIELD])
                if header.startswith(b"data.tar"):
                    return file.read(size)
                file.seek(size + size % 2, os.SEEK_CUR)  # members begin at even offsets
    raise ValueError("it is not a Debian package")


def _keep_links_inside(folder: Path) -> None:
    """Make absolute symbolic links point into the tree, as they would after an installation (/etc/java-17-openjdk)."""
    for parent, folders, files in os.walk(folder):
        for name in (*folders, *files):
            path = Path(parent, name)
            if not path.is_symlink():
                continue
            target = os.readlink(path)
            if target.startswith("/"):
                path.unlink()
                path.symlink_to(os.path.relpath(folder / target.lstrip("/"), parent))


def library(folder: Path, requirement: str, *options: str) -> Origin:
    """Install one package from PyPI into ``folder`` with pip's ``options``, and return its origin.

    Programs are then in ``bin``. pip checks the package against the checksum in the index. Raises RaftmonError.
    """
    command = [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--no-compile", "--no-user", *options]
    command += ["--disable-pip-version-check", "--target", str(folder), requirement]
    step(command, f"download {requirement}", environment=build_installer_environment(), longest_s=_LONGEST_DOWNLOAD_S)
    return Origin(f"PyPI's {requirement}")


def wheel(folder: Path, requirement: str) -> Origin:
    """Install a package as ``library`` does. Raises RaftmonError if there is no wheel for this machine."""
    return library(folder, requirement, "--only-binary=:all:")
