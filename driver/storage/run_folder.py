"""A run's folder: ``store/<name>/<UTC time>/``.

``store/latest`` is a link to the newest, or after ``raftmon reproduce`` to the one that shows the bug.

Files are saved in phases, each completely or not at all, so that a crash loses nothing that was seen. Only its owner
can open the folder (mode 0700). It contains a marker file, or the ``config.json`` of the first release. This module
removes nothing else, and follows no symbolic links.
"""

from __future__ import annotations

import contextlib
import datetime
import fcntl
import os
import re
import secrets
import shutil
import sys
import weakref
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
import orjson

from raftmon.monitor.raft.database.location import locate_messages
from raftmon.setup.errors import NO_ROOM, InputError, is_full
from raftmon.setup.process.sandbox import enter, inside, is_private, own_to_caller
from raftmon.setup.redaction import redact
from raftmon.setup.util.format_versions import is_run_config, run_config
from raftmon.setup.util.json_lines import json_lines as json_lines
from raftmon.setup.util.json_lines import json_objects as json_objects
from raftmon.setup.util.records import read_whole_record

CONFIG = "config.json"
RESULTS = "results.json"
FACTS = "facts.json"
"""What only the live run knew. It exists from the end of the run until its verdict is saved."""
FACTS_FORMAT = 1
STORES = "stores.jsonl"
PLOTS = "plots.svg"
MARK = ".raftmon-run"
REPLACEABLE = ".until-next-test"
"""Marks a run that ``raftmon test`` may remove (driver/testing/reporting/kept_runs.py)."""
LIVE = "live.json"
"""Names the outer process of a running run's sandbox."""
FINISH = "finish.wanted"
"""Asks a live run to end its workload, and to go on to its verdict."""
_OUTER_PID = "RAFTMON_OUTER_PID"
SCENE = "scene.json"
TYPED = "typed.txt"
"""What a stepped cluster looks like, and what was typed on its page (raftmon step --serve)."""
_JSON_OPTIONS = orjson.OPT_INDENT_2 | orjson.OPT_NON_STR_KEYS | orjson.OPT_SERIALIZE_NUMPY
_RESERVE = ".reserve"
_RESERVE_BYTES = 128 << 10
_OWN_FILE = re.compile(
    r"(config|plan|monitor|facts|results|live|heads|scene|derived|diagnosis)\.json|(events|history|stores)\.jsonl|"
    r"packets\.pcapng|report\.html|plots\.svg|applications\.jsonl|messages\.sqlite(-wal|-shm)?|(typed|trace)\.txt|"
    r"monitor\.sock"
)
_WORKING_FILE = re.compile(
    r"monitor(-config\.json|\.log)|(monitor|heads)\.tmp|messages\.(wanted|sqlite-journal)|"
    r"(other-status|outranked-patterns|unseen-status|doubted-response)\.txt"
)
_NAME = re.compile(r"[^\s./-](?:[^/]{0,98}[^\s/])?")
"""One path component that is neither hidden nor an option, nor begins or ends with a blank."""
_NAME_BYTES = 255


def is_own_file(name: str) -> bool:
    """Whether raftmon itself writes a file of this name into the top of a run's folder."""
    name = name.removesuffix(".partial").removesuffix(".new")
    is_mark = name in (MARK, REPLACEABLE, FINISH, _RESERVE)
    return is_mark or bool(_OWN_FILE.fullmatch(name) or _WORKING_FILE.fullmatch(name))


def json_object(path: Path) -> dict[str, Any]:
    """Return the JSON object in a file, or an empty one if the file is missing, incomplete or something else."""
    try:
        return next(json_objects([path.read_bytes()]), {})
    except OSError:
        return {}


def enter_sandbox() -> None:
    """Enter a sandbox, with this process's pid in the environment, so that ``RunFolder.announce`` can write it."""
    if not inside():
        import psutil

        os.environ[_OUTER_PID] = f"{os.getpid()} {psutil.Process().create_time()}"
        enter()


def _ignore_missing(_function: Any, _path: str, error: Any) -> None:
    if not isinstance(error[1], FileNotFoundError):
        raise error[1]


class _OuterProcess(msgspec.Struct):
    """The content of ``live.json``. The time of its start tells the process from a later one with the same pid."""

    outer_pid: int
    started: float


class RunFolder:
    """The files of one run, by name."""

    def __init__(self, path: Path, made: Sequence[Path] = ()) -> None:
        """``made`` are the parent folders that this run created. ``hand_over`` changes their owner, too."""
        self.path = path
        self._created_parents = tuple(made)

    @classmethod
    def create(cls, store: Path, name: str, *, is_latest: bool = True) -> RunFolder:
        """Create a folder under ``store``, and let ``store/latest`` refer to it if it ``is_latest``.

        Raises InputError if the store cannot be written or would not last, or if the name is invalid or a symbolic
        link, and OSError if the disk is full.
        """
        check_name(name)
        if is_private(store):
            raise InputError(
                f"the store {store} is in the sandbox's private /run, where the run would be lost: "
                "give --store an existing folder below /run, or a folder elsewhere"
            )
        if (store / name).is_symlink():
            raise InputError(f"{store / name} is a symbolic link, which runs do not follow: give --name another name")

        stamp = datetime.datetime.now(datetime.UTC).strftime("%Y%m%dT%H%M%S.%fZ")
        path = store / name / stamp
        new_parents = [folder for folder in (store, store / name) if not folder.exists()]
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.mkdir(mode=0o700)
            (path / MARK).write_text("a run of raftmon: raftmon clean may remove this folder\n")
            (path / "nodes").mkdir()
            if is_latest:
                _set_link(store / "latest", path)
        except OSError as error:
            if is_full(error):
                raise
            raise InputError(
                f"the store {store} cannot be written ({error.strerror}): give --store a folder that you can write"
            ) from error

        folder = cls(path, new_parents)
        folder._hold()
        return folder

    def _hold(self) -> None:
        """Lock the marker as long as this object exists. The kernel unlocks it, however the process ends."""
        mark = os.open(self.path / MARK, os.O_RDONLY | os.O_CLOEXEC)
        weakref.finalize(self, os.close, mark).atexit = False
        with contextlib.suppress(OSError):  # a filesystem without locks
            fcntl.flock(mark, fcntl.LOCK_EX)

    @property
    def title(self) -> str:
        """``NAME/TIME``."""
        return f"{self.path.parent.name}/{self.path.name}"

    @property
    def is_held(self) -> bool:
        """Whether the process that created this folder is still running: a run, a test, an exploration."""
        # That process holds an exclusive lock on the marker file.
        try:
            with open(self.path / MARK, "rb") as mark:
                fcntl.flock(mark, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except OSError:
            return False
        return False

    @property
    def is_run(self) -> bool:
        """Whether this is the folder of a run, and no part of its path below the store is a symbolic link."""
        try:
            # Runs of the first release have no marker file, and are recognised by their configuration.
            file = self.path / (MARK if self.is_marked else CONFIG)
            if any(path.is_symlink() for path in (file, self.path, self.path.parent)):
                return False
            return self.is_marked or is_run_config(file)
        except OSError:  # it was just removed, or is not readable
            return False

    @property
    def is_marked(self) -> bool:
        """Whether the folder has the marker file of a run. Those of the first release have none."""
        return (self.path / MARK).is_file()

    def announce(self) -> None:
        """Write ``live.json`` if this is a sandbox, so that other commands see that the run is live."""
        if _OUTER_PID in os.environ:
            pid, started = os.environ[_OUTER_PID].split()
            self.save(LIVE, msgspec.to_builtins(_OuterProcess(int(pid), float(started))))

    def withdraw(self) -> None:
        """Remove ``live.json``, because the run is over."""
        (self.path / LIVE).unlink(missing_ok=True)
        (self.path / FINISH).unlink(missing_ok=True)

    @property
    def is_live(self) -> bool:
        """Whether the run is in progress: the process that it recorded is still running."""
        live = read_whole_record(self.path / LIVE, _OuterProcess)
        if live is None:
            return False

        import psutil

        try:
            return abs(psutil.Process(live.outer_pid).create_time() - live.started) < 1.0
        except (ValueError, psutil.Error):
            return False

    @property
    def outward_link(self) -> Path | None:
        """The first of raftmon's own files that is a symbolic link out of the folder, or None."""
        home = self.path.resolve()
        for path in sorted(self.path.iterdir()):
            if _OWN_FILE.fullmatch(path.name) and path.is_symlink() and not path.resolve().is_relative_to(home):
                return path
        return None

    @property
    def size_bytes(self) -> int:
        """The allocated size on the disk."""
        total = 0
        for parent, folders, files in os.walk(self.path):
            for name in folders + files:
                with contextlib.suppress(FileNotFoundError):  # a live run and SQLite remove files at any time
                    total += Path(parent, name).lstat().st_blocks * 512
        return total

    @property
    def history(self) -> Path:
        """The operations of the clients."""
        return self.path / "history.jsonl"

    @property
    def events(self) -> Path:
        """The log of events, one JSON object per line."""
        return self.path / "events.jsonl"

    @property
    def packets(self) -> Path:
        """Every packet between peers."""
        return self.path / "packets.pcapng"

    @property
    def messages(self) -> Path:
        """The database of the decoded messages."""
        return locate_messages(self.path)

    @property
    def control_socket(self) -> Path:
        """The monitor's socket during the run."""
        return self.path / "monitor.sock"

    def node(self, name: str) -> Path:
        """Return the absolute path of a node's folder. It is created if it is missing."""
        path = self.path.absolute() / "nodes" / name
        path.mkdir(parents=True, exist_ok=True)
        return path

    def save(self, name: str, value: Any, *, may_replace: bool = True) -> None:
        """Write ``value`` as JSON, completely or not at all. Unless it ``may_replace``, raises FileExistsError.

        A write that may not replace has its own partial file, so a signal handler can make it during another write.
        """
        target = self.path / name
        partial = self.path / (f"{name}.partial" if may_replace else f"{name}.new.partial")
        data = orjson.dumps(value, default=str, option=_JSON_OPTIONS) + b"\n"

        try:
            partial.write_bytes(data)
        except OSError as error:
            partial.unlink(missing_ok=True)
            if error.errno not in NO_ROOM:
                raise
            # The disk is full: free the space that ``reserve`` has set aside, and try again.
            self.release_reserve()
            partial.write_bytes(data)

        if may_replace:
            partial.replace(target)
            return
        try:
            target.hardlink_to(partial)  # unlike a rename, a link fails if the file exists
        finally:
            partial.unlink()

    @property
    def awaits_verdict(self) -> bool:
        """Whether the run has saved its facts, and has no results of checkers."""
        return (self.path / FACTS).exists() and not self.read(RESULTS).get("checkers")

    def reserve(self) -> None:
        """Reserve disk space for ``results.json``, in case that something else fills the disk."""
        (self.path / _RESERVE).write_bytes(bytes(_RESERVE_BYTES))

    def release_reserve(self) -> None:
        """Free the space of ``reserve``."""
        (self.path / _RESERVE).unlink(missing_ok=True)

    @property
    def free_bytes(self) -> int:
        """The free space on the folder's disk."""
        return shutil.disk_usage(self.path).free

    def load(self, name: str) -> Any:
        """Return a saved value, or None if the file is missing or incomplete.

        Raises InputError for the configuration of a run that a newer raftmon recorded.
        """
        try:
            value = orjson.loads((self.path / name).read_bytes())
        except (OSError, orjson.JSONDecodeError):
            return None
        return run_config(self.path / name, value) if name == CONFIG else value

    def read(self, name: str) -> dict[str, Any]:
        """Return the saved JSON object, or an empty one if there is none. Raises InputError as ``load`` does."""
        value = self.load(name)
        return value if isinstance(value, dict) else {}

    def remove(self) -> None:
        """Delete the folder, and its parent if that is empty then. ``latest`` refers to the newest remaining run."""
        shutil.rmtree(self.path, onerror=_ignore_missing)  # processes that are still ending may remove their own files
        with contextlib.suppress(OSError):  # it contains other runs, or was just removed
            self.path.parent.rmdir()

        store = self.path.parent.parent
        latest = store / "latest"
        if latest.is_symlink() and not latest.exists():
            latest.unlink()
            if runs := list(list_runs(store)):
                _set_link(latest, runs[-1].path)

    def remove_unless_named(self, error: BaseException) -> None:
        """Remove a run that was refused, unless the error sends the user to one of its files."""
        if not self.is_named_by(error):
            self.remove()

    def is_named_by(self, error: BaseException) -> bool:
        """Whether an error sends the user to a file of this run. A secret may happen to be a part of the title."""
        return redact(self.title) in redact(str(error))

    def make_latest(self) -> None:
        """Let ``store/latest`` refer to this run, which commands then take by default."""
        latest = self.path.parent.parent / "latest"
        _set_link(latest, self.path)
        own_to_caller(latest, alone=True)

    def hand_over(self) -> None:
        """Change the owner of the run's files to the user who called sudo, and leave all other files unchanged."""
        own_to_caller(self.path)
        for folder in self._created_parents:
            own_to_caller(folder, alone=True)
        own_to_caller(self.path.parent.parent / "latest", alone=True)


def _set_link(link: Path, target: Path) -> None:
    """Set a symbolic link atomically, relative to its own folder."""
    fresh = link.with_name(f".latest-{secrets.token_hex(8)}")  # drivers in two sandboxes have the same pid
    fresh.symlink_to(os.path.relpath(target, link.parent))
    fresh.replace(link)


def check_store(store: Path) -> None:
    """Raise InputError if a run's folder cannot be created in the store. This creates nothing."""
    ancestor = store.absolute()
    while not ancestor.exists() and ancestor != ancestor.parent:
        ancestor = ancestor.parent
    if not ancestor.is_dir() or not os.access(ancestor, os.W_OK | os.X_OK):
        raise InputError(f"the store {store} cannot be written: give --store a folder that you can write")


def check_name(name: str) -> None:
    """Raise InputError if ``name`` cannot be the name of a folder in the store.

    Scripts name runs after their faults, ``kill-n(n=1),halves``, so any printable text without a slash is accepted.
    """
    plain = name.isprintable() and len(os.fsencode(name)) <= _NAME_BYTES
    if not plain or not _NAME.fullmatch(name) or name == "latest":
        raise InputError(
            f"{name!r} is not a valid name for a run: give at most 100 printable characters without '/', of which the "
            "first is no '.' or '-' (not 'latest'); --store sets its location"
        )


def list_runs(store: Path) -> Iterator[RunFolder]:
    """Yield the runs in a store, the oldest first."""
    folders = (RunFolder(store / name / stamp) for name in _names(store) for stamp in _names(store / name))
    yield from sorted((run for run in folders if run.is_run), key=lambda run: run.path.name)


def list_held_runs(pid: int) -> Iterator[RunFolder]:
    """Yield the runs that a process holds: see ``is_held``."""
    descriptors = Path(f"/proc/{pid}/fd")
    for name in _names(descriptors):
        with contextlib.suppress(OSError):  # it was just closed
            file = (descriptors / name).readlink()
            if file.name == MARK:
                yield RunFolder(file.parent)


def _names(folder: Path) -> list[str]:
    """Return the names in a folder. Empty if it does not exist or is not readable."""
    try:
        return os.listdir(folder)
    except OSError:
        return []


def find_run(given: str | None, store: Path, *, may_guess: bool = True) -> RunFolder:
    """Return the run that a user selects by its path or a part of its name. The default is the newest.

    If that part fits several runs of one test, this takes the newest, and says so on standard error. A command that
    changes a live cluster passes ``may_guess=False``, which makes that an error.

    Raises InputError if there is no such run, or if a newer raftmon recorded it.
    """
    folder = _select_run(given, store, may_guess)
    if not os.access(folder.path, os.R_OK | os.X_OK):
        raise InputError(f"{folder.path} belongs to another user and is not readable: ask for a copy")
    folder.load(CONFIG)  # raises if the format is too new
    return folder


def _read_test(run: RunFolder, field: str) -> str:
    """Return the title or the name of the run's test. Empty for other or unreadable runs."""
    test = run.read(RESULTS).get("test")
    return str(test.get(field, "")) if isinstance(test, dict) else ""


def _match_runs(given: str, runs: Sequence[RunFolder]) -> list[RunFolder]:
    """Return the runs with this name, or else with this text in NAME/TIME, or else by their test's title or name."""

    def normalize(text: str) -> str:
        return re.sub(r"[\W_]+", "-", text.lower()).strip("-")

    words = normalize(given)
    return (
        [run for run in runs if run.path.parent.name == given]
        or [run for run in runs if given in run.title]
        or [run for run in runs if words and words == normalize(_read_test(run, "title"))]
        or [run for run in runs if words and words in normalize(_read_test(run, "name"))]
    )


def _are_repetitions(runs: Sequence[RunFolder]) -> bool:
    """Whether the runs have one name and one test. The names of two tests can be cut to the same name of a run."""
    if len({run.path.parent.name for run in runs}) > 1:
        return False
    return len({_read_test(run, "name") for run in runs} - {""}) <= 1  # an unfinished run names no test


def _select_run(given: str | None, store: Path, may_guess: bool) -> RunFolder:
    """Return the latest run, the run in the folder ``given``, or the newest that has this name or a part of it."""
    if given is None or given == "latest":
        latest = store / "latest"
        if not latest.exists():
            if runs := list(list_runs(store)):  # a store that was copied without its link
                return runs[-1]
            raise InputError(f"there is no run in {store} yet: start one with `raftmon run`, or name a run's folder")
        if not latest.resolve().is_relative_to(store.resolve()):
            raise InputError(f"{latest} points to {latest.resolve()}, out of the store: name a run's folder")
        return RunFolder(latest.resolve())

    path = Path(given)
    if path.is_dir():
        return RunFolder(path.resolve())
    missing = "folder" if path.exists() else "file or folder"  # some commands also read files
    if path.is_absolute() or given.startswith("."):
        raise InputError(f"there is no {missing} {given}: check the path, or give a part of a run's time stamp")

    matches = _match_runs(given, list(list_runs(store)))
    if not matches:
        raise InputError(f"there is no {missing} {given!r}, and no run in {store} has that name: check its spelling")
    newest = matches[-1]
    if len(matches) == 1 or newest.path.parent.name == given:
        return newest

    if not (may_guess and _are_repetitions(matches)):
        examples = ", ".join(run.title for run in matches[:5])
        raise InputError(
            f"{len(matches)} runs in {store} are called {given!r} ({examples}…): give the run's folder instead"
        )
    print(f"raftmon: {given!r} matches {len(matches)} runs; taking the newest, {newest.path}", file=sys.stderr)
    return newest


def live_socket(folder: RunFolder) -> Path:
    """Return the control socket of a live run. Raises InputError if the run has ended."""
    if not folder.control_socket.exists():
        ended = (folder.path / RESULTS).exists()
        why = "it has ended; start one" if ended else "it is still starting, or broke off; try again, start one"
        raise InputError(f"{folder.path} is not a live run: {why}, or name another with --run")
    return folder.control_socket
