"""Packs a run into one zip file, which ``raftmon check`` and any browser can open.

Node data and live files are left out, and by default all that is private.
"""

from __future__ import annotations

import shutil
import zipfile
import zlib
from pathlib import Path

from raftmon.driver.storage.output_kinds import refuse_existing
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import CONFIG, LIVE, PLOTS, REPLACEABLE, RunFolder
from raftmon.monitor.packets.capture_reader import is_capture
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import written_whole

_MAX_BYTES = 20 * 1024**3
_MAX_FILES = 100_000
# zipfile raises these if a file is encrypted, damaged, or of an unknown method or version.
_UNREADABLE = (zipfile.BadZipFile, zlib.error, OSError, RuntimeError, ValueError, EOFError)


def pack(folder: RunFolder, target: Path, *, private_data: bool = False) -> tuple[int, int]:
    """Write ``target``, and return (number of files, their compressed size in bytes).

    Raises InputError if ``folder`` is not a run folder, or if ``target`` exists or cannot be written.
    """
    from raftmon.driver.storage.shared_copy import open_shared

    if not (folder.path / CONFIG).is_file():
        raise InputError(f"{folder.path} is not a run folder: {CONFIG} is missing")
    refuse_existing(target)

    with open_shared(folder, private_data=private_data) as shared:
        if shared.omission:
            from raftmon.driver.analysis.report.report import render_report

            (shared.folder.path / "report.html").write_text(render_report(Recording(folder)), encoding="utf-8")
            if is_capture(folder.packets):  # only the packets' headers show which messages waited in TCP
                from raftmon.driver.analysis.exports.pcapng import write_commented_capture

                write_commented_capture(None, folder.packets, shared.folder.packets, blank=True)
            if (folder.path / PLOTS).exists():  # they are drawn again, because the history may be private
                from raftmon.driver.analysis.report.plots import write_plots

                write_plots(Recording(shared.folder))
        return _write_zip(shared.folder, target)


def _write_zip(folder: RunFolder, target: Path) -> tuple[int, int]:
    files = 0
    paths = sorted(folder.path.rglob("*"))  # before the draft is among them, if the target is in the folder
    with (
        written_whole(target) as partial,
        partial.open("wb") as file,  # ZipFile would open a pipe for reading too
        zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=5, strict_timestamps=False) as archive,
    ):
        for path in paths:
            relative = path.relative_to(folder.path)
            is_data = relative.parts[0] == "nodes" and relative.suffix != ".log"  # large, and no analysis reads it
            if path.is_symlink() or not path.is_file() or path.name in (LIVE, REPLACEABLE) or is_data:
                continue
            archive.write(path, f"{folder.title}/{relative}")
            files += 1
        size = sum(member.compress_size for member in archive.infolist())
    return files, size


def is_packed_run(source: Path) -> bool:
    """Whether a file is a zip file with a run folder. Other zip files may contain a history."""
    if not source.is_file() or not zipfile.is_zipfile(source):
        return False
    try:
        with zipfile.ZipFile(source) as archive:
            # A packed run has its files in a folder NAME/TIME.
            return any(Path(name).parts[2:] == (CONFIG,) for name in archive.namelist())
    except _UNREADABLE:
        return False


def unpack(source: Path, into: Path) -> RunFolder:
    """Unpack a zip file of ``pack`` into ``into``, which must be empty or new, and return the run's folder.

    Raises InputError if the file does not contain a run, is damaged or too large, or would write outside of the folder.
    """
    try:
        with zipfile.ZipFile(source) as archive:
            members = [member for member in archive.infolist() if not member.is_dir()]
            _check(source, members)
            # All files are in one folder NAME/TIME.
            folder = into.joinpath(*Path(members[0].filename).parts[:2])
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            for member in members:
                target = into.joinpath(*Path(member.filename).parts)
                target.parent.mkdir(parents=True, exist_ok=True)
                with archive.open(member) as content, target.open("wb") as file:
                    shutil.copyfileobj(content, file)  # no more than the size that was checked
    except _UNREADABLE as error:
        raise InputError(f"{source} is damaged, or is not a zipped run: {error}") from error
    return RunFolder(folder)


def _check(source: Path, members: list[zipfile.ZipInfo]) -> None:
    """Raise InputError unless the files are all in one run folder, NAME/TIME, and within the limits of size."""
    paths = [Path(member.filename).parts for member in members]
    run_folders = {parts[:2] for parts in paths}
    has_config = any(parts[2:] == (CONFIG,) for parts in paths)
    if len(run_folders) != 1 or not has_config:
        raise InputError(f"{source} is not a zipped run: raftmon export RUN --zip makes one")
    if any(len(parts) < 3 or ".." in parts or parts[0].startswith("/") for parts in paths):
        raise InputError(f"{source} would write outside its folder: it was not made by raftmon")
    if len(members) > _MAX_FILES or sum(member.file_size for member in members) > _MAX_BYTES:
        raise InputError(f"{source} is larger than any run of raftmon ({_MAX_BYTES // 1024**3} GiB at most)")
