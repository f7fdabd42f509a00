"""Downloads and unpacks Debian's package files on any Linux, with apt and dpkg if the host has them."""

from __future__ import annotations

import hashlib
import io
import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path

from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import last_words, step, try_command

_APT_HELPER = Path("/usr/lib/apt/apt-helper")
_APT_FAILURE = re.compile(r"Failed to fetch (\S+) +(.*)")
_LONGEST_SILENCE_S = 60.0
_AR_MAGIC = b"!<arch>\n"
_AR_HEADER_BYTES = 60
_AR_SIZE_FIELD = slice(48, 58)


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


def extract_package(package: Path, folder: Path) -> None:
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
