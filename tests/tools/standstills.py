"""Is an election that is stepped the same election? ``python -m tests.tools.standstills etcd --times 10 --seconds 2``.

``raftmon step`` kills the leader so often without a stop, and so often with one at the first vote and three steps, with
so many seconds between them. Printed is who won, in which term after the old one, when, and the cluster's own time of a
step. Where votes are not read as they pass, the stop is at the first message of a new leader.
"""

from __future__ import annotations

import argparse
import re
import statistics
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.search.debugger.console import PROMPT

_BREAKS = {"zookeeper": "MsgFollowerInfo"}
_STEPS = 3
_LEADS_S = {"nats": 12, "zookeeper": 8}
"""How long an election may take by the cluster's own clock; else 4 s."""


class Typed:
    """A session; ``ask`` gives a command's answer. The cluster stands still until the next one."""

    def __init__(self, system: str, store: Path) -> None:
        command = [sys.executable, "-m", "raftmon.driver.cli", "step", "--system", system, "--store", str(store)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def ask(self, command: str) -> list[str]:
        """The lines of the answer, which ends where the next command is shown."""
        process = self._process
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(f"{command}\nbreak\n")
        process.stdin.flush()
        said: list[str] = []
        for line in process.stdout:
            if line.strip() == f"{PROMPT}break":
                return said
            said.append(line.rstrip())
        raise SystemExit("\n".join(["the session ended", *said]))

    def leader(self) -> tuple[str, int] | None:
        """Who leads in which term."""
        found = re.findall(r"^(n\d) +leader +term (\d+)", "\n".join(self.ask("look")), re.MULTILINE)
        return max(((node, int(term)) for node, term in found), key=lambda one: one[1], default=None)

    def end(self) -> int:
        """The exit status of the run."""
        self._process.communicate()
        return self._process.returncode


class Election(NamedTuple):
    """``later`` terms after the old leader's; ``first`` is whether the first candidate won, if anybody looked."""

    later: int | None
    first: bool | None
    steps_ms: list[float]


def election(typed: Typed, system: str, stop_s: float | None) -> Election:
    """Kill the leader; with ``stop_s`` stop at the first vote, and step."""
    before = typed.leader()
    assert before is not None
    typed.ask("break off")
    first, steps = None, list[float]()
    go = f"go {_LEADS_S.get(system, 4)}s"
    if stop_s is not None:
        typed.ask(f"break {_BREAKS.get(system, 'MsgVote')}")
    killed = typed.ask("kill leader")
    if stop_s is not None:
        stopped = typed.ask(go)
        found = re.search(r"stopped at (n\d)->", "\n".join(stopped))
        first = None if found is None else found[1]
        last_s = _at([*killed, *stopped], 0.0)
        for _ in range(_STEPS):
            time.sleep(stop_s)
            now_s = _at(typed.ask("step"), last_s)
            steps += [1000 * (now_s - last_s)] if now_s > last_s else []  # none: nothing was in flight
            last_s = now_s
        typed.ask("break off")
    typed.ask(go)
    after = typed.leader()
    typed.ask("back to 0")
    if after is None or after[1] <= before[1]:
        return Election(None, None, steps)
    return Election(after[1] - before[1], None if first is None else after[0] == first, steps)


def _at(said: list[str], before_s: float) -> float:
    """The cluster's time in the last line that has one; that of before if none has."""
    return [before_s, *(float(found[1]) for line in said if (found := re.match(r" *(\d+\.\d+) s ", line)))][-1]


def main(argv: list[str]) -> int:
    """Hold the elections, those without a stop and those with one in turns, and compare."""
    parser = argparse.ArgumentParser(prog="tests.tools.standstills", description=__doc__)
    parser.add_argument("system")
    parser.add_argument("--times", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--store", type=Path, default=Path("store"))
    asked = parser.parse_args(argv)
    typed = Typed(asked.system, asked.store)
    held: dict[str, list[Election]] = {"without a stop": [], "stepped": []}
    for _ in range(asked.times):
        held["without a stop"].append(election(typed, asked.system, None))
        held["stepped"].append(election(typed, asked.system, asked.seconds))
        print({name: found[-1] for name, found in held.items()}, flush=True)
    for name, found in held.items():
        terms = Counter(one.later for one in found)
        firsts = [one.first for one in found if one.first is not None]
        told = f"; the first candidate won {sum(firsts)} of {len(firsts)}" if firsts else ""
        print(f"{asked.system}, {name}: terms after the old one {dict(terms)}{told}")
    steps = [ms for one in held["stepped"] for ms in one.steps_ms]
    print(f"a step takes {statistics.median(steps):.1f} ms of the cluster's time (median), {max(steps):.1f} at most")
    return typed.end()


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
