"""What rules cost a busy etcd although they (almost) never act: ``python -m tests.bench.idle_rules``.

Each cell is the share of the operations that the same load gets without rules: over all rounds, and in the worst and
the best one. A star means that a summary named the monitor as the bottleneck. Use a quiet machine.
"""

from __future__ import annotations

import argparse
import os
import pwd
import sys
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

from raftmon.adapters.registry import with_server
from raftmon.driver.cli.console import machine
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import json_lines
from tests.bench.runs import Account, Outcome, format_share, run_as

_LOSS = ("--link-loss", "0.001%")
_BY_KEY = ("--rule", "MsgApp key = absent drop optional")
NO_RULE = "none"
RULES = {
    NO_RULE: (),
    "`MsgTimeoutNow drop`": ("--rule", "MsgTimeoutNow drop optional"),
    "`packet(view)`": ("--rules", "packet.py"),
    "`--link-loss 0.001%`": _LOSS,
    "`MsgApp key = absent drop`": _BY_KEY,
    "`message(view)`": ("--rules", "message.py"),
    "the loss and the rule by key": (*_LOSS, *_BY_KEY),
}


class Column(NamedTuple):
    """The size of the values, and the user who starts the runs."""

    value_bytes: int
    user: pwd.struct_passwd

    def __str__(self) -> str:
        return f"{self.value_bytes:,} bytes" + (", without root" if self.user.pw_uid else "")


def measure(options: argparse.Namespace, column: Column, rule: str, seed: int) -> Outcome:
    """Run etcd at full load, and print a line about it. End the benchmark if the run fails."""
    arguments = ["--duration", options.seconds, "--seed", seed]
    arguments += ["--workload", "uniform", "--workload-option", f"payload_size={column.value_bytes}"]
    arguments += ["--server", options.server, *RULES[rule]]

    with tempfile.TemporaryDirectory(prefix="raftmon-bench-") as folder:
        for function in ("packet", "message"):
            Path(folder, f"{function}.py").write_text(f"def {function}(view):\n    return None\n")
        run, facts = run_as(Account(column.user), options.raftmon, arguments, folder)
        operations = sum(event.get("type") == "ok" for event in json_lines(run.path / "history.jsonl"))
        counters = Recording(run).counters

    print(f"{column}, {rule}: {operations:,} ok, {facts}", flush=True)
    return Outcome(operations, is_limited=counters.bottleneck is not None)


def main() -> None:
    """Measure, and print a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="of each run")
    parser.add_argument("--bytes", type=int, nargs="*", default=[10, 2000, 10_000], help="the sizes of the values")
    parser.add_argument(
        "--without-root",
        type=int,
        nargs="*",
        default=[],
        metavar="BYTES",
        help="as root: also measure these sizes as nobody, who must be able to read the checkout",
    )
    parser.add_argument("--raftmon", type=Path, default=Path(sys.executable).with_name("raftmon"), help="the command")
    options = parser.parse_args()
    options.server = with_server("etcd", None, {})["server"]

    columns = [Column(size, pwd.getpwuid(os.geteuid())) for size in options.bytes]
    if os.geteuid() == 0:
        columns += [Column(size, pwd.getpwnam("nobody")) for size in options.without_root]
    print(machine(), flush=True)
    outcomes: defaultdict[tuple[Column, str], list[Outcome]] = defaultdict(list)
    for seed in range(options.rounds):
        for column in columns:
            for rule in RULES:
                outcomes[column, rule].append(measure(options, column, rule, seed))

    print(f"\n| rule | {' | '.join(map(str, columns))} |\n|---|{'---|' * len(columns)}")
    for rule in RULES:
        if rule != NO_RULE:
            cells = [format_share(outcomes[column, rule], outcomes[column, NO_RULE]) for column in columns]
            print(f"| {rule} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
