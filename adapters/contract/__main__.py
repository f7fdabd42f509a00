"""``python -m raftmon.adapters.contract SYSTEM``: the contract on a cluster of that system, in its own sandbox."""

from __future__ import annotations

import argparse
import json
import os
import sys
from pathlib import Path
from typing import Any

from raftmon.adapters.contract import Context, ContractCluster, run_contract
from raftmon.adapters.contract_results import report_checks, report_error
from raftmon.adapters.registry import system
from raftmon.driver.storage.scratch_run import open_scratch_run
from raftmon.setup.errors import EXIT_BROKEN_PIPE, EXIT_INVALID, EXIT_VALID, RaftmonError
from raftmon.setup.process.limits import START_S
from raftmon.setup.process.sandbox import enter


def main() -> int:
    """Check the contract, and return the exit status: 0 if every promise was kept, 1 if one was broken."""
    parser = argparse.ArgumentParser(prog="python -m raftmon.adapters.contract", description=__doc__)
    parser.add_argument("system", help="a name or the path of a .py file")
    parser.add_argument("--nodes", type=int, default=3, help="nodes of the cluster (default: 3)")
    parser.add_argument("--server", help="path of the server's binary")
    parser.add_argument("--options", default="{}", metavar="JSON", help="options of the adapter, as a JSON object")
    parser.add_argument("--op-timeout", type=float, default=2.0, help="seconds (default: 2)")
    parser.add_argument("--start-timeout", type=float, default=START_S, help=f"seconds (default: {START_S:g})")
    parser.add_argument("--append-json", type=Path, metavar="FILE", help="append a line with the results")
    parser.add_argument("--store", type=Path, default=Path("store"), help="where a failed cluster's folder is kept")
    arguments = parser.parse_args()
    options: dict[str, Any] = json.loads(arguments.options)
    if arguments.server:
        options["server"] = arguments.server
    try:
        adapter = system(arguments.system, options)
        enter()
        with open_scratch_run(arguments.store) as scratch:
            with ContractCluster(adapter, arguments.nodes, scratch.path, arguments.start_timeout) as cluster:
                context = Context(cluster, adapter, arguments.op_timeout)
                results = run_contract(context, lambda result: print(result, flush=True))
            scratch.has_failed = any(result.kept is False for result in results)
    except BrokenPipeError:  # the reader of our output went away (… | head)
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_BROKEN_PIPE
    except RaftmonError as error:
        return report_error(arguments.append_json, error)
    report_checks(arguments.append_json, results)
    return EXIT_INVALID if any(result.kept is False for result in results) else EXIT_VALID


if __name__ == "__main__":
    sys.exit(main())
