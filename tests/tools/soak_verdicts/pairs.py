"""Checks causes by runs that differ in one thing. The history cannot tell a false cause, but a second run can.

From 12000 on, a seed draws two faults from the registry (``registry_pairs``). A lower one draws a comparison that no
pair of faults makes, such as one cut by five means. Phases of under 0.5 s vary by chance, and are ignored.
"""

from __future__ import annotations

import contextlib
import http.cookiejar
import json
import re
import shutil
import signal
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import psutil

from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.events import WorkloadBegan
from tests.support.results import read_results
from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.checks.incidents import measure_unexplained_s
from tests.tools.soak_verdicts.checks.verdict import has_only_unmet_faults
from tests.tools.soak_verdicts.commands import call_in_fork, call_program
from tests.tools.soak_verdicts.execution import find_folder, run_to_end
from tests.tools.soak_verdicts.plans import Effect, Injection, Plan
from tests.tools.soak_verdicts.registry_pairs import draw_pair, judge_pair
from tests.tools.soak_verdicts.trial import Failure, Trial

Row = dict[str, Any]
MIN_LENGTH_S = 0.5
_FIRST_OF_REGISTRY = 12000
_SEEN = "seen.json"
_SHORT_MS, _LONG_MS = 1000, 4000  # etcd draws its timeout from one to two times the setting
_OF_TIMERS = ("election-timeout", "failed-elections", "failover")  # a failed election is followed by another timeout
_OF_CLIENTS = ("client-timeout", "clients-idle", "clients-stalled")
_RULES_FILE = (
    "from raftmon.rules import delay, drop, duplicate, loss\n\nmatch = {!r}\n\n\ndef packet(view):\n    return {}\n"
)
_HARMLESS = ("delay(1)", "delay(300)", "loss(0.2)", "duplicate()", "drop()")  # between two followers
_HARMFUL = ("delay(1500)", "loss(0.8)", "drop()")


class Step(NamedTuple):
    """A click on the live page, or ``freeze`` or ``thaw`` of all the run's processes."""

    at_s: float
    operation: str
    argument: object = None


class Side(NamedTuple):
    """One run of a comparison. ``rules_file`` has its ``match``, what it returns, and its window."""

    plan: Plan
    rules_file: tuple[str, str, str] | None = None
    steps: tuple[Step, ...] = ()


class Seen(NamedTuple):
    """What raftmon said of a run, and when each step was done."""

    results: Row
    diagnosis: Row
    steps_s: dict[str, float]

    def list_phases(self, *nodes: str | None) -> list[Row]:
        """Return the phases that are long enough to compare, of all incidents or of those of some nodes."""
        incidents = (each for each in self.results["incidents"] if not nodes or each["node"] in nodes)
        return [phase for each in incidents for phase in each["phases"] if phase["ms"] >= 1000 * MIN_LENGTH_S]


class Comparison(NamedTuple):
    """Runs by their names, and the function that yields the mistakes in what is said of them."""

    sides: dict[str, Side]
    check: Callable[[dict[str, Seen]], Iterator[Mistake]]


def draw_comparison(seed: int) -> Comparison:
    """Return the comparison of a seed. Consecutive seeds have each kind in turn."""
    if seed >= _FIRST_OF_REGISTRY:
        pair = draw_pair(seed)
        return Comparison(
            {name: Side(plan) for name, plan in pair.plans.items()},
            lambda seen: judge_pair(pair, {name: run.results["incidents"] for name, run in seen.items()}),
        )
    random = Random(f"{seed}/pairs")
    options = ["--leader", "n1", "--nodes", random.choice("335"), "--rate", random.choice(("20", "40"))]
    if seed // 4 % 2:
        options += ["--system-option", f"tls={random.choice(('peers', 'all'))}"]
    plan = Plan(seed, "etcd@3.5.30", "register", 10, 1.0, tuple(options))
    return (_draw_cuts, _draw_rules, _draw_timeouts, _draw_freeze)[seed % 4](random, plan)


def draw_first_plan(seed: int) -> Plan:
    return next(iter(draw_comparison(seed).sides.values())).plan


def _inject(text: str, start_s: float, stop_s: float | None) -> Injection:
    return Injection(text.partition("(")[0], text, Effect.NONE, start_s, stop_s)


def _list_nodes(plan: Plan) -> list[str]:
    return [f"n{number + 1}" for number in range(int(plan.options[plan.options.index("--nodes") + 1]))]


def _draw_cuts(random: Random, plan: Plan) -> Comparison:
    """One node is cut off, in five ways. Long after the heal, the leader is killed."""
    nodes = _list_nodes(plan)
    node = random.choice(nodes[:2])
    others = [each for each in nodes if each != node]
    stop_s = random.choice((3, 3.5, 4))
    kill = _inject("kill-leader", 10, 12)
    plan = replace(plan, duration_s=14, faults=(kill,))
    match = f"{node}<->{','.join(others)}"
    fault = _inject(f"cut(links={'+'.join(f'{node}<->{other}' for other in others)})", 1, stop_s)
    click = Step(1, "cut", {"links": [link for other in others for link in (f"{node}->{other}", f"{other}->{node}")]})
    sides = {
        "fault": Side(replace(plan, faults=(fault, kill))),
        "one-line rule": Side(replace(plan, rules=(Injection("cut", f"{match} drop", Effect.DROP, 1, stop_s),))),
        "rules file": Side(plan, (match, "drop()", f"@1s..{stop_s}s")),
        "click": Side(plan, steps=(click, Step(stop_s, "heal"))),
        "click and pause": Side(plan, steps=(click, Step(stop_s, "pause"))),
    }
    return Comparison(sides, lambda seen: check_cuts(seen, node, stop_s))


def check_cuts(seen: dict[str, Seen], node: str, stop_s: float) -> Iterator[Mistake]:
    """The same cut has the same causes however it is made, and no phase after its end. A pause acts like a heal."""
    causes = {}
    for name, run in seen.items():
        faults = {each["name"]: each for each in run.results["faults"]}
        ended_s = run.steps_s.get("heal") or run.steps_s.get("pause") or stop_s
        if "cut" in faults:
            ended_s = (faults["cut"]["stop_ns"] - run.results["began_ns"]) / 1e9
        killed_s = (faults["kill-leader"]["start_ns"] - run.results["began_ns"]) / 1e9
        for phase in run.list_phases():
            is_of_cut = set(phase["causes"]) - {"kill-leader"}
            if is_of_cut and phase["kind"] in ("fault", "no-quorum") and phase["end_s"] > ended_s + MIN_LENGTH_S:
                yield Mistake("a cut has a phase after its end", f"{name}: {phase['text']}")
            elif is_of_cut and phase["kind"] != "backoff" and phase["start_s"] > killed_s:
                yield Mistake("a cut that is over is blamed for a kill", f"{name}: {phase['text']}")

        def list_causes(subject: str | None, run: Seen = run, until_s: float = ended_s) -> list[str]:
            during = (each for each in run.list_phases(subject) if each["start_s"] < until_s)
            return sorted(
                {re.sub(r"^(rule )?(cut|mine).*", "the cut", cause) for each in during for cause in each["causes"]}
            )

        causes[name] = (list_causes(node), list_causes(None))
    if any(each != (["the cut"], ["the cut"] if node == "n1" else []) for each in causes.values()):
        yield Mistake("one cut has different causes", f"of {node} and of the cluster: {causes}")


def _draw_rules(random: Random, plan: Plan) -> Comparison:
    """n3 is restarted or paused, beside a rule on its link with a follower, or on that with the leader."""
    plan = replace(plan, faults=(_inject(random.choice(("kill-n3", "kill-n3", "pause-n3")), 1, 3),))
    plan = replace(plan, options=(*plan.options, "--link-latency", random.choice(("1ms", "20ms"))))
    sides = {
        "harmless": Side(plan, ("n2<->n3", random.choice(_HARMLESS), "@0s..")),
        "harmful": Side(plan, ("n1<->n3", random.choice(_HARMFUL), "@2s..7s")),
    }
    return Comparison(sides, check_rules)


def check_rules(seen: dict[str, Seen]) -> Iterator[Mistake]:
    """A harmless rule on another link is never named, and a harmful one on the leader's link is."""
    for incident in seen["harmless"].results["incidents"]:
        if "rule mine" in incident["causes"]:
            yield Mistake("a harmless rule is named", incident["text"])
    if not any("rule mine" in each["causes"] for each in seen["harmful"].list_phases("n3")):
        yield Mistake(
            "a harmful rule is not named", str([each["text"] for each in seen["harmful"].results["incidents"]])
        )


def _draw_timeouts(random: Random, plan: Plan) -> Comparison:
    """The leader or all nodes are killed. With a snapshot and this flag, a restarted etcd waits for a whole timeout."""
    fault = _inject("kill-all", 3, 4) if random.random() < 0.6 else _inject("kill-leader", 3, 14)
    options = (
        *plan.options,
        "--system-option=snapshot_count=10",
        "--server-flag=--initial-election-tick-advance=false",
    )
    plan = replace(plan, duration_s=18, faults=(fault,))
    sides = {
        name: Side(replace(plan, options=(*options, f"--system-option=election_ms={election_ms}")))
        for name, election_ms in (("short", _SHORT_MS), ("long", _LONG_MS))
    }
    return Comparison(sides, check_timeouts)


def check_timeouts(seen: dict[str, Seen]) -> Iterator[Mistake]:
    """A longer election timeout lengthens only that phase. No other may grow by half of the difference."""
    lengths_ms: dict[str, Counter[str]] = {name: Counter() for name in seen}
    for name, run in seen.items():
        for phase in run.list_phases(None):
            lengths_ms[name]["timers" if phase["kind"] in _OF_TIMERS else phase["kind"]] += phase["ms"]
    if lengths_ms["long"]["timers"] < _LONG_MS - 1000 * MIN_LENGTH_S:
        yield Mistake("a long election timeout has no such phase", str(lengths_ms))
    for kind, growth_ms in (lengths_ms["long"] - lengths_ms["short"]).items():
        if kind not in ("timers", *_OF_CLIENTS) and growth_ms > (_LONG_MS - _SHORT_MS) / 2:
            yield Mistake("an election timeout lengthens another phase", f"{kind}: {lengths_ms}")


def _draw_freeze(random: Random, plan: Plan) -> Comparison:
    """All processes of the run are stopped for a while, as in a virtual machine that is paused."""
    thaw_s = 2 + random.choice((3, 6, 10))
    plan = replace(plan, duration_s=thaw_s + 4)
    return Comparison(
        {"control": Side(plan), "frozen": Side(plan, steps=(Step(2, "freeze"), Step(thaw_s, "thaw")))}, check_freeze
    )


def check_freeze(seen: dict[str, Seen]) -> Iterator[Mistake]:
    """A freeze of the whole run blames no node."""
    control, frozen = seen["control"], seen["frozen"]
    start_s, stop_s = frozen.steps_s["freeze"], frozen.steps_s["thaw"]

    def is_frozen(row: Row) -> bool:
        return bool(min(row["end_s"], stop_s) - max(row["start_s"], start_s) >= MIN_LENGTH_S)

    for finding in filter(is_frozen, frozen.diagnosis["findings"]):
        yield Mistake("a freeze has a finding", finding["symptom"])
    for phase in filter(is_frozen, frozen.list_phases()):
        if phase["kind"] != "clients-stalled":
            yield Mistake("a freeze is a phase of the cluster", phase["text"])
    if frozen.diagnosis["condition"] == "no-quorum" != control.diagnosis["condition"]:
        yield Mistake("a freeze is a lost quorum", frozen.diagnosis["headline"])


class _Hand:
    """Does the steps of a run when they are due."""

    def __init__(self, store: Path, steps: Sequence[Step]) -> None:
        self.steps_s: dict[str, float] = {}
        self._store = store
        self._steps = list(steps)
        self._began_ns = 0
        self._late_s = 0.0  # the next step waits as much longer, so that the time between them stays
        self._frozen: list[psutil.Process] = []
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        self._browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies)

    def look(self, pid: int) -> None:
        if self._steps and not self._began_ns and (folder := find_folder(self._store)):
            self._began_ns = next((each.begin_ns for each in Recording.open(folder).log.select(WorkloadBegan)), 0)
        if self._steps and self._began_ns and self._read_clock_s() >= self._steps[0].at_s + self._late_s:
            step = self._steps.pop(0)
            if step.operation in ("freeze", "thaw"):
                self._signal(pid, signal.SIGSTOP if step.operation == "freeze" else signal.SIGCONT)
            else:
                self._click(step)
            self.steps_s[step.operation] = self._read_clock_s()
            self._late_s = self.steps_s[step.operation] - step.at_s

    def _read_clock_s(self) -> float:
        return (time.monotonic_ns() - self._began_ns) / 1e9

    def _signal(self, pid: int, number: int) -> None:
        self._frozen = self._frozen or psutil.Process(pid).children(recursive=True)
        for process in self._frozen:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def _click(self, step: Step) -> None:
        address = re.findall(r"http://\S+", (self._store / "run.txt").read_text())[0]
        with self._browser.open(address) as page:
            control = f"{page.url.rpartition('/')[0]}/control"
        body = json.dumps({"operation": step.operation, "argument": step.argument}).encode()
        self._browser.open(urllib.request.Request(control, body, {"Content-Type": "application/json"})).close()


def _execute(raftmon: Sequence[str] | None, side: Side, store: Path) -> None:
    """Run one side in the folder ``store``, and save there what was seen."""
    shutil.rmtree(store, ignore_errors=True)
    store.mkdir(parents=True)
    arguments = side.plan.list_arguments(store)
    if side.rules_file:
        match, action, window = side.rules_file
        (store / "mine.py").write_text(_RULES_FILE.format(match, action))
        arguments += ["--rules", f"{store / 'mine.py'}{window}"]
    if any(step.operation == "cut" for step in side.steps):
        arguments.append("--serve")
    hand = _Hand(store, side.steps)
    run_to_end(raftmon, arguments, store, side.plan.duration_s, hand.look)

    folder = find_folder(store)
    results = read_results(RunFolder(folder)) if folder else {}
    if results.get("incidents") is not None and len(hand.steps_s) == len(side.steps):
        words = ("explain", "--findings", "--json", str(folder))
        printed = call_program(raftmon, *words) if raftmon else call_in_fork(*words)
        (store / _SEEN).write_text(json.dumps(Seen(dict(results), json.loads(printed.text), hand.steps_s)))


def try_comparison(raftmon: Sequence[str] | None, seed: int, store: Path, *, keep: bool = False) -> Trial:
    """Run the sides of a seed in ``store``, one after the other, and compare them."""
    began_s = time.monotonic()
    comparison = draw_comparison(seed)
    paths = {name: store / name.replace(" ", "-") / _SEEN for name in comparison.sides}
    for name, side in comparison.sides.items():
        _execute(raftmon, side, paths[name].parent)
    seen = {name: Seen(*json.loads(path.read_bytes())) for name, path in paths.items() if path.exists()}

    mistakes = [Mistake("a run did not end properly", name) for name in paths if name not in seen]
    failures = [Failure("pairs", *each) for each in mistakes or comparison.check(seen)]
    if not failures and not keep:
        shutil.rmtree(store)
    times_s = measure_unexplained_s([each for run in seen.values() for each in run.results["incidents"]])
    verdicts = ("untested" if has_only_unmet_faults(run.results) else run.results["valid"] for run in seen.values())
    verdict = next(verdicts, "none")
    return Trial(seed, verdict, failures, round(time.monotonic() - began_s, 1), *times_s)
