"""What rules cost a busy etcd although they (almost) never act: ``python -m tests.bench.idle_rules``.

Each cell is the share of the operations that the same load gets without rules: over all rounds, and in the worst and
the best one. A star means that a summary named the monitor as the bottleneck. Use a quiet machine.
"""

from __future__ import annotations

import argparse
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raftmon.adapters.registry import with_server
from raftmon.driver.cli.console import machine
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.monitor.bottleneck import get_bottleneck

_LOSS = ("--link-loss", "0.001%")
_BY_KEY = ("--rule", "MsgApp key = absent drop")
NO_RULE = "none"
RULES = {
    NO_RULE: (),
    "`MsgTimeoutNow drop`": ("--rule", "MsgTimeoutNow drop"),
    "`packet(view)`": ("--rules", "packet.py"),
    "`--link-loss 0.001%`": _LOSS,
    "`MsgApp key = absent drop`": _BY_KEY,
    "`message(view)`": ("--rules", "message.py"),
    "the loss and the rule by key": (*_LOSS, *_BY_KEY),
}
_PATIENCE_S = 300


class Outcome(NamedTuple):
    """The successful operations of one run, and whether the monitor said that it limited them."""

    operations: int
    is_limited: bool


class Column(NamedTuple):
    """The size of the values, and the user who starts the runs."""

    value_bytes: int
    user: pwd.struct_passwd

    def __str__(self) -> str:
        return f"{self.value_bytes:,} bytes" + (", without root" if self.user.pw_uid else "")


def measure(options: argparse.Namespace, column: Column, rule: str, seed: int) -> Outcome:
    """Run etcd at full load, and print a line about it. End the benchmark if the run fails."""
    command = [options.raftmon.absolute(), "run", "--fault", "none", "--duration", options.seconds, "--seed", seed]
    command += ["--workload", "uniform", "--workload-option", f"payload_size={column.value_bytes}"]
    command += ["--server", options.server, "--store", "store", *RULES[rule]]

    with tempfile.TemporaryDirectory(prefix="raftmon-bench-") as folder:
        for function in ("packet", "message"):
            Path(folder, f"{function}.py").write_text(f"def {function}(view):\n    return None\n")
        environment = dict(os.environ)
        user = column.user
        if user.pw_uid != os.geteuid():
            shutil.chown(folder, user.pw_uid, user.pw_gid)
            command = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", *command]
            environment = {"PATH": os.environ["PATH"], "HOME": folder}

        words = list(map(str, command))
        ended = subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True, timeout=_PATIENCE_S)
        if ended.returncode not in (0, 2):  # a monitor that loses packets makes the verdict unknown
            raise SystemExit(f"{' '.join(words)} ended with {ended.returncode}:\n{ended.stdout[-2000:]}{ended.stderr}")
        run = RunFolder(Path(folder, "store", "latest"))
        operations = sum(event.get("type") == "ok" for event in json_lines(run.path / "history.jsonl"))
        counters = run.counters()

    facts = [f"{operations:,} ok", f"{counters['packets'] - counters['passed']:,} of {counters['packets']:,} queued"]
    if "load" in counters:
        facts.append(f"up to {counters['load']['busy_most']:.0%} busy")
    if not counters["compiled"]:
        facts.append("not compiled")
    if ended.returncode:
        facts.append("verdict unknown")
    print(f"{column}, {rule}: {', '.join(facts)}", flush=True)
    return Outcome(operations, is_limited=get_bottleneck(counters) is not None)


def format_share(outcomes: Sequence[Outcome], baselines: Sequence[Outcome]) -> str:
    """Return a cell of the table. Both lists have one outcome for each round."""
    total = sum(outcome.operations for outcome in outcomes) / sum(outcome.operations for outcome in baselines)
    shares = [outcome.operations / baseline.operations for outcome, baseline in zip(outcomes, baselines, strict=True)]
    star = r" \*" if any(outcome.is_limited for outcome in outcomes) else ""
    return f"{total:.2f} ({min(shares):.2f} to {max(shares):.2f}){star}"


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
