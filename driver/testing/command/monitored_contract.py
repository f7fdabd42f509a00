"""The last promise of ``raftmon test adapter``: the nodes form a cluster behind the monitor, too.

There a node is known to its peers under another address than it listens on. With ``--list``, this shows instead how
the server of a TOML file is understood.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

import orjson

from raftmon.adapters.contract_results import CheckResult, report_checks, report_error, report_fields
from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import system
from raftmon.driver.run.cluster.health import await_together
from raftmon.driver.run.interruption import redirect_unread
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.storage.scratch_run import open_scratch_run
from raftmon.driver.testing.command.file_listing import provoke_messages, read_listing
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.lifecycle.start import create_run
from raftmon.setup.errors import EXIT_BROKEN_PIPE, EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError, RaftmonError
from raftmon.setup.plugins.user_code import with_place
from raftmon.setup.process.sandbox import enter

_NAME = "nodes_serve_behind_the_monitor"
_PROMISE = "Behind the monitor the nodes reach each other at their presented addresses, and serve."


def main() -> int:
    """Return 0 if the promise was kept, 1 if it was broken; one line says which."""
    parser = argparse.ArgumentParser(
        prog="python -m raftmon.driver.testing.command.monitored_contract", description=__doc__
    )
    parser.add_argument("system", help="a name or the path of a .py file")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--start-timeout", default="60")
    parser.add_argument("--options", type=orjson.loads, default={})
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--append-json", type=Path)
    parser.add_argument("--store", type=Path, default=Path("store"))
    arguments = parser.parse_args()
    try:
        if arguments.list:
            return _list_understanding(arguments)
        result = _check_promise(arguments)
        print(result, flush=True)
    except BrokenPipeError:
        redirect_unread(sys.stdout.fileno())
        return EXIT_BROKEN_PIPE
    except RaftmonError as error:
        return report_error(arguments.append_json, error)

    report_checks(arguments.append_json, [result])
    return EXIT_INVALID if result.kept is False else EXIT_VALID


def _check_promise(arguments: argparse.Namespace) -> CheckResult:
    declared = hooks(system(arguments.system, arguments.options))
    if not declared.nodes_needed or declared.transparent:
        why = "is transparent" if declared.nodes_needed else "has no nodes"
        return CheckResult(_NAME, _PROMISE, None, f"the system {why}")

    enter()
    with open_scratch_run(arguments.store) as scratch:
        failure = _find_failure(arguments, RunFolder(scratch.path))
        scratch.has_failed = bool(failure)
    return CheckResult(_NAME, _PROMISE, not failure, failure)


def _list_understanding(arguments: argparse.Namespace) -> int:
    """Print how the responses and messages of a described server are understood, and return the exit status.

    The status is *unknown* if reads fail because of the file, since the contract would then blame the server.
    """
    enter()
    with open_scratch_run(arguments.store) as scratch:
        with create_run(_make_options(arguments), "listed", folder=RunFolder(scratch.path)) as run:
            provoke_messages(run.cluster)
        listing = read_listing(run.cluster)

    print(*listing.format_lines(), sep="\n", flush=True)
    report_fields(arguments.append_json, **listing.to_json())
    return EXIT_UNKNOWN if listing.report.warning else EXIT_VALID


def _make_options(arguments: argparse.Namespace) -> dict[str, Any]:
    adapter_options = {name: value for name, value in arguments.options.items() if name != "server"}
    return {
        "system": arguments.system,
        "server": arguments.options.get("server"),
        "nodes": arguments.nodes,
        "client_hosts": 1,
        "rules": (),
        "seed": "0",
        "start_timeout": arguments.start_timeout,
        **adapter_options,
    }


def _find_failure(arguments: argparse.Namespace, folder: RunFolder) -> str:
    """Return what is wrong with a cluster behind the monitor, an empty text if nothing is."""
    try:
        with create_run(_make_options(arguments), "presented", folder=folder) as run:
            test_cluster = TestCluster(run)
            try:
                test_cluster.client(test_cluster.nodes[0]).write("contract-presented", 1)
                return await_together(run.cluster) or ""
            finally:
                test_cluster.close()
    except InputError:
        raise
    except RaftmonError as error:
        return str(error)
    except Exception as error:
        return f"a write through {test_cluster.nodes[0]} failed: {with_place(error)}"


if __name__ == "__main__":
    sys.exit(main())
