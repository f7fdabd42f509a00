r"""Find the releases that introduced and fixed the bug that a scenario shows, separately for each release line.

Or find the commit (--git), or test a checkout for git bisect run (--here).

Attempts are repeated until chance is ruled out. They are kept in the store, so the same command continues where
it was interrupted.

Exit status: 0 there is an answer, 2 a line has none. With --here: 0 behaves like the old commits, 1 like the new
commits, 125 undecided, 128 wrong arguments.

raftmon bisect nats-late-ack --from 2.12 --to 2.14
raftmon bisect ./mine.py --releases nats@2.12.5,nats@2.12.6
raftmon bisect nats-late-ack --git ~/nats-server --good v2.12.6 --bad v2.12.5 \
    --build 'go build .' --binary nats-server
git bisect run raftmon bisect nats-late-ack --here --build 'go build .' --binary nats-server
"""

from __future__ import annotations

import argparse
import contextlib
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from raftmon.driver.cli.arguments import CommandParser, command, duration_in
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.quantities import check_count
from raftmon.driver.run.replay import replayed
from raftmon.driver.scenarios.loader import LoadedScenario, load_scenario
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import check_store, find_run
from raftmon.driver.storage.trust import check_code
from raftmon.driver.tools.releases.bayesian_search import MAX_OF_RARE, MOST, RowVerdict
from raftmon.driver.tools.releases.bisect import (
    describe_fixes,
    find_fixes_and_origins,
    to_json,
)
from raftmon.driver.tools.releases.bisect_runner import (
    BisectConfig,
    bisect_commits,
    bisect_releases,
    checkout_has_bug,
    select_releases,
)
from raftmon.driver.tools.releases.builds import (
    Build,
)
from raftmon.driver.tools.releases.git import Repository
from raftmon.driver.tools.search.faults.shrinker import shrink
from raftmon.driver.tools.trials.oracle import Oracle
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import EXIT_UNKNOWN, InputError, RaftmonError
from raftmon.setup.plugins.registry import is_file
from raftmon.setup.redaction import format_traceback

STOP_GIT = 128
"""The exit status that ends ``git bisect run``: it would take 64 and 70 for *bad*."""
_GIT_OLD = 0
_GIT_NEW = 1
_GIT_SKIP = 125


@command(__doc__)
def parser(options: CommandParser) -> None:
    if "--here" in sys.argv:  # git reads the exit status, and would take that of a wrong option for a bad commit
        options.wrong_call = STOP_GIT
    options.add(
        "scenario", "a scenario, by name (raftmon reproduce --list) or a file", nargs="?", metavar="NAME|FILE.py"
    )
    options.add("--run RUN", "bisect a failed run (latest: the newest) instead, after shrinking it to a scenario")
    usual = f"default: {MOST}, and {MAX_OF_RARE} once the bug was seen"
    options.add("--attempts N", f"maximum attempts for one answer ({usual})", int)
    options.add("--minutes M", "with --run: how long shrinking takes", duration_in("m"), default=15.0)
    options.add_trust("with --run: ")
    options.share("json", "dask", jobs=2)
    options.add_start_timeout(default=None)
    options.add_store()
    options.group("releases")
    options.add(
        "--from V",
        "the oldest release, or a line: 2.12.1, 2.12 (default: the line of the oldest that the scenario names)",
        dest="oldest",
    )
    options.add("--to V", "the newest release, or a line (default: the newest available)", dest="newest")
    options.add("--releases LIST", "test only these releases or binaries, oldest first")
    options.group("source code")
    options.add("--git DIR", "a repository; it is built in a worktree of its own", Path)
    options.add("--good REV", "a commit that is free of the bug, before or after the bad one")
    options.add("--bad REV", "a commit that has the bug")
    options.add("--here", "test the checkout in this folder, for git bisect run")
    options.add("--fixed", "with --here: the new commits are those free of the bug")
    options.add("--build CMD", "the shell command that builds the server")
    options.add(
        "--binary PATH",
        "path of the built server in the source tree; repeat it for accompanying programs (etcdctl)",
        action="append",
    )


def main(arguments: argparse.Namespace) -> int:
    """Search for the release or commit that introduced or fixed a bug, and print it."""
    if arguments.here:
        return _test_checkout(arguments)
    with _open_config(arguments) as config:
        return _bisect(arguments, config)


def _bisect(arguments: argparse.Namespace, config: BisectConfig) -> int:
    scenario = config.loaded.scenario
    say(f"{scenario.name}: {scenario.title}")

    def report(text: str) -> None:
        if not arguments.json:
            print(text, flush=True)

    with until_full(arguments.store):
        if arguments.git is None:
            bisection = bisect_releases(config, _read_releases(arguments, config.loaded), say, report)
        else:
            build = _read_build(arguments)
            repository = Repository(arguments.git)
            bisection = bisect_commits(config, repository, build, _read_commits(arguments, repository), say, report)

    undecided = any(result.step.verdict is RowVerdict.OPEN for result in bisection.results)
    fixed_in, began_in = find_fixes_and_origins(bisection.results)
    if arguments.json:
        output = {
            "scenario": scenario.name,
            "title": scenario.title,
            "mended": fixed_in,
            "began": began_in,
            "said": scenario.fix,
            "rows": to_json(bisection.results, bisection.answers),
        }
        print_json(output)
    elif arguments.git is None:
        print()
        if began_in:
            print(f"began in {', '.join(began_in)}")
        print(describe_fixes(bisection.results))
        if scenario.fixed_in:
            print(f"the project says: fixed in {', '.join(scenario.fixed_in)} ({scenario.fixed_source})")
        else:
            print(f"the bug's status: {scenario.fix}")

    return EXIT_UNKNOWN if undecided else 0


def _test_checkout(arguments: argparse.Namespace) -> int:
    """Test the checkout in the current folder, and return the exit status for ``git bisect run``."""
    try:
        build = _read_build(arguments)
        with _open_config(arguments) as config:
            has_bug = checkout_has_bug(config, build, Path.cwd(), say, partial(print, flush=True))
    except RaftmonError as error:
        print(f"raftmon bisect: {error}", file=sys.stderr)
        return STOP_GIT
    except Exception:
        print(format_traceback(), end="", file=sys.stderr)
        return STOP_GIT

    if has_bug is None:
        return _GIT_SKIP
    new_commits_have_bug = not arguments.fixed
    return _GIT_NEW if has_bug == new_commits_have_bug else _GIT_OLD


def _read_build(arguments: argparse.Namespace) -> Build:
    """Return how to build the user's source code. Raises InputError if an option for it is missing."""
    if arguments.build is None or not arguments.binary:
        raise InputError(
            "source code needs --build, the command that builds it, and --binary, the path of the built server"
        )
    return Build(arguments.build, tuple(arguments.binary))


def _read_commits(arguments: argparse.Namespace, repository: Repository) -> list[str]:
    """Return the commits between ``--good`` and ``--bad``, oldest first."""
    if arguments.good is None or arguments.bad is None:
        raise InputError("--git needs --good, a commit that is free of the bug, and --bad, one that has it")

    good = repository.resolve(arguments.good, "--good")
    bad = repository.resolve(arguments.bad, "--bad")
    if good == bad:
        raise InputError(f"--good and --bad are the same commit, {good[:12]}")
    return repository.list_commits(good, bad)


@contextlib.contextmanager
def _open_config(arguments: argparse.Namespace) -> Iterator[BisectConfig]:
    """Check the options that all kinds of bisection have, load the scenario, and keep a pool for its attempts."""
    check_count("--attempts", arguments.attempts)
    check_count("--jobs", arguments.jobs)
    if (arguments.scenario is None) == (arguments.run is None):
        raise InputError("name one scenario (raftmon reproduce --list has them), or a failing run with --run")
    check_store(arguments.store)

    loaded = load_scenario(arguments.scenario or _find_scenario_of_run(arguments))
    if arguments.start_timeout is not None:
        loaded = replace(loaded, scenario=replace(loaded.scenario, start_timeout_s=arguments.start_timeout))
    with TrialPool(arguments.store, say, jobs=arguments.jobs, dask=arguments.dask) as pool:
        yield BisectConfig(loaded, pool, arguments.attempts)


def _find_scenario_of_run(arguments: argparse.Namespace) -> str:
    """Return the name or path of the scenario that ``--run`` executed. Any other run is shrunk to a scenario."""
    folder = find_run(arguments.run, arguments.store)
    scenario = Recording(folder).config.where
    if scenario:
        # A scenario file is code, which a recorded run may name only with --trust.
        check_code([scenario] if is_file(scenario) else [], folder.path, trusted=arguments.trust)
        return scenario

    began = folder.path.name[: len("YYYYMMDDTHHMMSS")]
    target = Path(f"shrunk-{folder.path.parent.name}-{began}.py")
    if target.exists():
        say(f"{target} is what this run was shrunk to")
        return str(target)

    config = replayed(folder, trusted=arguments.trust)
    with TrialPool(arguments.store, say, dask=arguments.dask) as pool:
        oracle = Oracle(frozenset(), pool, say)
        shrunk = shrink(folder, config, target=target, minutes=arguments.minutes, trials=3, oracle=oracle)
    if shrunk.path is None:
        raise RaftmonError(f"{folder.path} gives no scenario to bisect with: {shrunk.why_not}")
    return shrunk.path


def _read_releases(arguments: argparse.Namespace, loaded: LoadedScenario) -> list[list[str]]:
    """Return the rows of releases to bisect: ``--releases`` as one row, else those from ``--from`` to ``--to``."""
    if arguments.releases is None:
        return select_releases(loaded, arguments.oldest, arguments.newest, say)
    if arguments.oldest is not None or arguments.newest is not None:
        raise InputError("--releases names every release: leave out --from and --to")

    releases = [word.strip() for word in arguments.releases.split(",")]
    if not all(releases) or len(set(releases)) < len(releases):
        raise InputError(f"--releases {arguments.releases}: give each release once, with commas between them")

    row = []
    for release in releases:
        is_bare_version = "/" not in release and "@" not in release
        row.append(f"{loaded.scenario.system}@{release.removeprefix('v')}" if is_bare_version else release)
    return [row]
