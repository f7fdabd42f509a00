r"""Find the release that introduced, and the one that fixed, what a scenario shows: one answer for each line of
releases.

Or find the commit (--git), or test a checkout for git bisect run (--here).

Attempts are repeated until chance is no explanation. They are kept in the store, so the same command continues where
it was interrupted.

Exit status: 0 there is an answer, 2 a line has none. With --here 0 as the old commits, 1 as the new, 125 undecided,
128 wrong arguments.

raftmon bisect nats-late-ack --from 2.12 --to 2.14
raftmon bisect ./mine.py --releases nats@2.12.5,nats@2.12.6
raftmon bisect nats-late-ack --git ~/nats-server --good v2.12.6 --bad v2.12.5 \
    --build 'go build .' --binary nats-server
git bisect run raftmon bisect nats-late-ack --here --build 'go build .' --binary nats-server
"""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.releases.bayesian_search import MOST, MOST_OF_RARE, RowVerdict
from raftmon.driver.releases.bisect import (
    BisectResult,
    ScenarioAnswers,
    bisect_row,
    bisect_rows,
    mended_and_begun,
    sentences,
    to_json,
)
from raftmon.driver.releases.tables import between, known_releases, line_of, named_by, rows
from raftmon.driver.run.replay import replayed
from raftmon.driver.scenarios.loader import Loaded, load_scenario
from raftmon.driver.search.faults.shrinker import shrink
from raftmon.driver.storage.run_folder import CONFIG, check_store, find_run
from raftmon.driver.storage.trust import check_code
from raftmon.driver.trials.oracle import Oracle
from raftmon.setup.errors import EXIT_UNKNOWN, InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.process.python_child import end_with_parent
from raftmon.setup.util.cache import cache_home, make_room, most_bytes, used

STOP_GIT = 128
"""The exit status that ends ``git bisect run``: it would take 64 and 70 for *bad*."""
_OLD, _NEW, _SKIP = 0, 1, 125


def build_of(arguments: argparse.Namespace) -> Build:
    """Return how to build the user's source code. Raises InputError if an option for it is missing."""
    if arguments.build is None or not arguments.binary:
        raise InputError(
            "source code needs --build, the command that builds it, and --binary, where the server is then"
        )
    return Build(arguments.build, tuple(arguments.binary))


def bisect_commits(arguments: argparse.Namespace, loaded: Loaded) -> tuple[list[BisectResult], ScenarioAnswers]:
    """Yield the findings between ``--good`` and ``--bad`` as they are known. The answers are closed afterwards."""
    build, repository = build_of(arguments), Repository(arguments.git)
    if arguments.good is None or arguments.bad is None:
        raise InputError("--git needs --good, a commit that is free of the bug, and --bad, one that has it")
    ends = repository.commit(arguments.good, "--good"), repository.commit(arguments.bad, "--bad")
    if ends[0] == ends[1]:
        raise InputError(f"--good and --bad are the same commit, {ends[0][:12]}")
    row = repository.row(*ends)
    with servers_of(repository, build, say) as server:
        answers = ScenarioAnswers(loaded, arguments.store, arguments.jobs, say, server=server, made_by=build.key)
        with contextlib.closing(answers):
            culprits = _culprits(repository, row, answers, arguments.attempts)
            return _told(culprits, answers, repository.named, quiet=arguments.json), answers


def _told(
    findings: Iterable[BisectResult], answers: ScenarioAnswers, named: Callable[[str], str] = str, *, quiet: bool
) -> list[BisectResult]:
    """Return the findings. Unless ``quiet``, each is printed as soon as it is known."""
    found = []
    for finding in findings:
        found.append(finding)
        if not quiet:
            print("\n".join(sentences(finding, answers, named)), flush=True)
    return found


def judge_checkout(arguments: argparse.Namespace) -> int:
    """Return the status for ``git bisect run``: 0 as the old commits, 1 as the new, 125 unclear, 128 a wrong call."""
    try:
        build, loaded = build_of(arguments), _loaded(arguments)
        try:
            server = str(built_here(build, Path.cwd()))
        except RaftmonError as error:
            say(f"{error}: this commit is skipped")
            return _SKIP
        with contextlib.closing(ScenarioAnswers(loaded, arguments.store, arguments.jobs, say)) as answers:
            finding = bisect_row([server], answers, most=arguments.attempts)
            print("\n".join(sentences(finding, answers, lambda _: "this checkout")), flush=True)
        has = finding.step.has_after
        if has is None:
            return _SKIP
        return _NEW if has != arguments.mended else _OLD
    except RaftmonError as error:
        print(f"raftmon bisect: {error}", file=sys.stderr)
    except Exception:
        traceback.print_exc()
    return STOP_GIT


def _culprits(
    repository: Repository, row: list[str], answers: ScenarioAnswers, most: int | None
) -> Iterator[BisectResult]:
    """What the row came to; where a merge made the difference, then what the commits that it brought came to."""
    while row:
        say(repository.numbered(row))
        finding = bisect_row(row, answers, most=most)
        yield finding
        if finding.step.verdict is not RowVerdict.CHANGE or finding.neighbours is None:
            return
        before, after = finding.neighbours
        row = repository.inside(before, after)


@command(__doc__)
def parser(made: CommandParser) -> None:
    if "--here" in sys.argv:  # git reads the exit status, and would take that of a wrong option for a bad commit
        made.wrong_call = STOP_GIT
    made.add("scenario", "a scenario, by name (raftmon reproduce --list) or a file", nargs="?", metavar="NAME|FILE.py")
    made.add("--run RUN", "instead: a run that failed (latest: the newest), shrunk to a scenario first")
    usual = f"default: {MOST}, and {MOST_OF_RARE} once the bug was seen"
    made.add("--attempts N", f"at most so many for one answer ({usual})", int)
    made.add("--minutes M", "with --run: how long shrinking takes", float, default=15.0)
    made.add_trust("with --run: ")
    made.share("json", jobs=2)
    made.add_start_timeout(default=None)
    made.add_store()
    made.group("releases")
    made.add(
        "--from V",
        "the oldest release, or a line: 2.12.1, 2.12 (default: the line of the oldest that the scenario names)",
        dest="oldest",
    )
    made.add("--to V", "the newest release, or a line (default: the newest there is)", dest="newest")
    made.add("--releases LIST", "these alone, oldest first; paths of binaries too")
    made.group("source code")
    made.add("--git DIR", "a repository; it is built in a worktree of its own", Path)
    made.add("--good REV", "a commit that is free of the bug, before or after the bad one")
    made.add("--bad REV", "a commit that has it")
    made.add("--here", "test the checkout in this folder, for git bisect run")
    made.add("--fixed --mended", "with --here: the new commits are those free of the bug", dest="mended")
    made.add("--build CMD", "the shell command that builds the server")
    made.add(
        "--binary PATH",
        "where the server is then, from the top of the source; again for programs beside it (etcdctl)",
        action="append",
    )


def main(arguments: argparse.Namespace) -> int:
    """Search for the release or commit that introduced or fixed a bug, and print it."""
    if arguments.here:
        return judge_checkout(arguments)
    loaded = _loaded(arguments)
    scenario = loaded.scenario
    say(f"{scenario.name}: {scenario.title}")
    with until_full(arguments.store):
        search = _bisect_releases if arguments.git is None else bisect_commits
        found, answers = search(arguments, loaded)
    mended, begun = mended_and_begun(found)
    if arguments.json:
        made = {
            "scenario": scenario.name,
            "title": scenario.title,
            "mended": mended,
            "began": begun,
            "said": scenario.fix,
            "rows": to_json(found, answers),
        }
        print_json(made)
    elif arguments.git is None:
        print("\n" + f"began in {', '.join(begun)}\n" * bool(begun), end="")
        print(f"fixed in {', '.join(mended)}" if mended else "not fixed in any of these")
        fixed = f"the project says: fixed in {', '.join(scenario.fixed_in)} ({scenario.fixed_source})"
        print(fixed if scenario.fixed_in else f"the bug's status: {scenario.fix}")
    return EXIT_UNKNOWN if any(one.step.verdict is RowVerdict.OPEN for one in found) else 0


def _bisect_releases(arguments: argparse.Namespace, loaded: Loaded) -> tuple[list[BisectResult], ScenarioAnswers]:
    """Yield the findings of each line as they are known. The answers are closed afterwards, and can be read."""

    def begun(row: Sequence[str]) -> None:
        say(f"{row[0]} to {row[-1]}, {len(row)} releases" if len(row) > 1 else row[0])

    wanted = _rows(arguments, loaded)
    with contextlib.closing(ScenarioAnswers(loaded, arguments.store, arguments.jobs, say)) as answers:
        return _told(bisect_rows(wanted, answers, arguments.attempts, begun), answers, quiet=arguments.json), answers


def _loaded(arguments: argparse.Namespace) -> Loaded:
    for name in ("attempts", "jobs"):
        if (given := getattr(arguments, name)) is not None and given < 1:
            raise InputError(f"--{name} is {getattr(arguments, name)}: give 1 or more")
    if (arguments.scenario is None) == (arguments.run is None):
        raise InputError("name one scenario (raftmon reproduce --list has them), or a failing run with --run")
    check_store(arguments.store)
    loaded = load_scenario(arguments.scenario or _of_run(arguments))
    if arguments.start_timeout is None:
        return loaded
    return replace(loaded, scenario=replace(loaded.scenario, start_timeout_s=arguments.start_timeout))


def _of_run(arguments: argparse.Namespace) -> str:
    """The scenario of a run: the one that it played, else what is left of the run when it is shrunk."""
    folder = find_run(arguments.run, arguments.store)
    if where := (folder.load(CONFIG) or {}).get("where"):
        check_code([str(where)] if is_file(str(where)) else [], folder.path, trusted=arguments.trust)
        return str(where)
    target = Path(f"shrunk-{folder.path.parent.name}-{folder.path.name[:15]}.py")
    if target.exists():
        say(f"{target} is what this run was shrunk to")
        return str(target)
    config = replayed(folder, trusted=arguments.trust)
    oracle = Oracle(frozenset(), arguments.store, say)
    shrunk = shrink(folder, config, target=target, minutes=arguments.minutes, trials=3, oracle=oracle)
    if shrunk.path is None:
        raise RaftmonError(f"{folder.path} gives no scenario to bisect with: {shrunk.why_not}")
    return shrunk.path


def _rows(arguments: argparse.Namespace, loaded: Loaded) -> list[list[str]]:
    scenario = loaded.scenario
    if arguments.releases is not None:
        if arguments.oldest is not None or arguments.newest is not None:
            raise InputError("--releases names every release: leave out --from and --to")
        given = [word.strip() for word in arguments.releases.split(",")]
        if not all(given) or len(set(given)) < len(given):
            raise InputError(f"--releases {arguments.releases}: give each release once, with commas between them")
        system = scenario.system
        return [[one if "/" in one or "@" in one else f"{system}@{one.removeprefix('v')}" for one in given]]
    if is_file(scenario.system):
        raise InputError(f"{loaded.where} has a system of your own: give its binaries with --releases, oldest first")
    system = scenario.affected[0].partition("@")[0] if scenario.affected else scenario.system
    named = named_by(scenario)
    known, whole = known_releases(system, named)
    if not whole:
        say(f"no registry lists the releases of {system}: these are known: {', '.join(known)}; --releases names others")
    oldest = arguments.oldest or (line_of(named[0]) if named else None)
    return [[f"{system}@{version}" for version in row] for row in rows(between(known, oldest, arguments.newest), named)]


_OF_ANOTHER = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")  # set where git itself calls: in a hook


def git(folder: Path, *words: str) -> str:
    """Run git in a folder, and return its output. Raises RaftmonError with git's error message."""
    command = ["git", "-C", str(folder), *words]
    environment = {name: value for name, value in os.environ.items() if name not in _OF_ANOTHER}
    try:
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            errors="replace",
            stdin=subprocess.DEVNULL,
            env=environment,
            check=False,
            preexec_fn=end_with_parent,
        )
    except OSError as error:
        raise RaftmonError(f"git cannot be run: {error.strerror}") from error
    if done.returncode != 0:
        lines = done.stderr.strip().splitlines() or [f"it ended with {done.returncode}"]
        raise RaftmonError(f"git {words[0]} in {folder}: {lines[-1]}")
    return done.stdout.strip()


class Repository:
    """The history in a folder. Raises InputError if the folder is in no repository."""

    def __init__(self, folder: Path) -> None:
        try:
            self.folder = Path(git(folder, "rev-parse", "--absolute-git-dir"))
        except RaftmonError as error:
            raise InputError(f"--git {folder}: {error}") from error

    def commit(self, revision: str, option: str) -> str:
        """The commit that a revision names. Raises InputError that names ``option``."""
        try:
            return git(self.folder, "rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}")
        except RaftmonError as error:
            raise InputError(f"{option} {revision}: there is no such commit in {self.folder}") from error

    def row(self, one: str, other: str) -> list[str]:
        """Return the commits from one to the other, oldest first, without the commits that merges brought in.

        Raises InputError where neither comes before the other.
        """
        base = git(self.folder, "merge-base", one, other)
        if base not in (one, other):
            raise InputError(
                f"neither of {one[:12]} and {other[:12]} comes before the other: give one of them and {base[:12]}, "
                "from which both were made"
            )
        newest = other if base == one else one
        return [base, *self._between(base, newest)]

    def inside(self, before: str, merge: str) -> list[str]:
        """Return ``before``, the commits that a merge brought in, and the merge. Empty if it is not a merge."""
        parents = git(self.folder, "rev-list", "--parents", "-n", "1", merge).split()[1:]
        if len(parents) != 2:
            return []
        brought = self._between(parents[0], parents[1])
        return [before, *brought, merge] if brought else []

    def _between(self, older: str, newer: str) -> list[str]:
        return git(self.folder, "rev-list", "--first-parent", "--reverse", f"{older}..{newer}").split()

    def named(self, commit: str) -> str:
        """``c8687fc4d2a1 Don't commit previous terms``."""
        return git(self.folder, "log", "-1", "--format=%h %s", "--abbrev=12", commit)

    def numbered(self, row: Sequence[str]) -> str:
        """Describe a list of commits by its first one, its last one and their number."""
        return f"{row[0][:12]} to {row[-1][:12]}, {len(row)} commits"


_LONGEST_S = 3600.0
_LAST_BYTES = 2000


@dataclass(frozen=True, slots=True)
class Build:
    """``command`` is run by the shell at the top of the source; the first of ``products`` is the server.

    The others are put beside it (etcdctl). For a library a product is the folder that holds its package.
    """

    command: str
    products: tuple[str, ...]

    def __post_init__(self) -> None:
        for one in self.products:
            if Path(one).is_absolute() or ".." in Path(one).parts:
                raise InputError(f"--binary {one}: give its path from the top of the source, such as bin/etcd")

    @property
    def key(self) -> str:
        """Identifies the way in which a commit is built."""
        return "\0".join((self.command, *self.products))

    def make(self, source: Path, target: Path) -> Path:
        """Build in ``source``, copy the products into the new folder ``target``, and return the server."""
        with tempfile.TemporaryDirectory(prefix=".new-", dir=_folder(target.parent)) as made:
            new = Path(made) / "made"
            new.mkdir()
            self._run(source, Path(made) / "log")
            for one in self.products:
                found = source / one
                if found.is_dir():
                    shutil.copytree(found, new / _name(one), ignore=shutil.ignore_patterns(".git"), symlinks=True)
                elif found.is_file() and os.access(found, os.X_OK):
                    shutil.copy2(found, new / _name(one))
                else:
                    why = "which cannot be executed" if found.exists() else "which is not there"
                    raise RaftmonError(f"--binary names {one}, {why} after the build")
            if not target.exists():
                new.rename(target)
        return self.server(target)

    def server(self, target: Path) -> Path:
        """Return the path of the server in a folder that ``make`` has filled."""
        return target / _name(self.products[0])

    def _run(self, source: Path, log: Path) -> None:
        with log.open("wb") as output:
            try:
                done = subprocess.run(
                    ["sh", "-c", self.command],
                    cwd=source,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    stdin=subprocess.DEVNULL,
                    timeout=_LONGEST_S,
                    check=False,
                    preexec_fn=end_with_parent,
                )
            except subprocess.TimeoutExpired as error:
                raise RaftmonError(f"the build did not end within {_LONGEST_S / 60:g} minutes") from error
        if done.returncode != 0:
            lines = log.read_bytes()[-_LAST_BYTES:].decode(errors="replace").split("\n")
            words = " ".join(line.strip() for line in lines[-4:] if line.strip())
            raise RaftmonError(f"the build ended with {done.returncode}: {words or 'it printed nothing'}")


def _name(product: str) -> str:
    return Path(product).name or "source"


def _folder(path: Path) -> Path:
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise RaftmonError(f"the cache {path} cannot be written ({error.strerror}): set RAFTMON_CACHE") from error
    return path


@contextlib.contextmanager
def servers_of(repository: Repository, build: Build, say: Callable[[str], None]) -> Iterator[Callable[[str], str]]:
    """Yield a function that returns the server of a commit: from the cache, else built, which ``say`` reports.

    It raises RaftmonError. The worktree is removed after the block. There is one at a time for each repository.
    Nothing else in the repository changes.
    """
    name = hashlib.sha256(str(repository.folder).encode()).hexdigest()[:12]
    worktree = _folder(cache_home() / "builds") / f"worktree-{name}"

    def server(commit: str) -> str:
        target = worktree.parent / hashlib.sha256(f"{commit}\0{build.key}".encode()).hexdigest()[:24]
        if not target.is_dir():
            began_s = time.monotonic()
            git(worktree, "checkout", "--quiet", "--force", "--detach", commit)
            git(worktree, "clean", "-fdq")  # what is ignored stays: builds go on from it
            if (worktree / ".gitmodules").is_file():
                git(worktree, "submodule", "update", "--init", "--recursive", "--quiet")
            build.make(worktree, target)
            say(f"{commit[:12]}: built in {time.monotonic() - began_s:.0f} s")
            _keep_bound(target.parent)
        used(target)
        return str(build.server(target))

    with worktree.with_suffix(".lock").open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            raise RaftmonError(f"another raftmon bisects {repository.folder}: wait until it has ended") from error
        _remove(repository, worktree)  # one that was killed left its own
        git(repository.folder, "worktree", "add", "--force", "--detach", "--no-checkout", str(worktree))
        try:
            yield server
        finally:
            _remove(repository, worktree)


def _remove(repository: Repository, worktree: Path) -> None:
    shutil.rmtree(worktree, ignore_errors=True)
    git(repository.folder, "worktree", "prune")


def _keep_bound(folder: Path) -> None:
    """Builds that were not used for long make room, as servers do."""
    made = [path for path in folder.iterdir() if path.is_dir() and not path.name.startswith((".", "worktree-"))]
    make_room([(path, path) for path in made], most_bytes())


def built_here(build: Build, source: Path) -> Path:
    """Build in a checkout as it is, and return the server. It is cached by its content. Raises RaftmonError."""
    folder = _folder(cache_home() / "builds")
    with tempfile.TemporaryDirectory(prefix=".here-", dir=folder) as made:
        new = Path(made) / "made"
        build.make(source, new)
        digest = hashlib.sha256()
        for path in sorted(one for one in new.rglob("*") if one.is_file()):
            digest.update(str(path.relative_to(new)).encode() + b"\0" + path.read_bytes())
        target = folder / digest.hexdigest()[:24]
        if not target.is_dir():
            new.rename(target)
    _keep_bound(folder)
    used(target)
    return build.server(target)
