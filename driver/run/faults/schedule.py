"""Converts ``--fault`` text (or a TOML file) to a list of planned faults: a pure function of configuration and seed.

none
kill-leader                             at its own time, spread evenly over the run
partial-partition@10s..20s              from second 10 to second 20 of the workload
partial-partition@10s..                 from second 10 on
kill-leader@75%..85%                    as fractions of the workload's duration
slow-links(delay=100ms)@5s..10s         with options; the name of the first one may be omitted
compact@every 500ms                     repeatedly for the whole run (faults with the option ``every``)
compact,move-leader@every 500ms         both: it applies to preceding faults that have no time and can be repeated
kill-leader@when(MsgSnap -> n3)..3s     for 3 s after this message (message_rules/triggers.py lists triggers)
schedule.toml                           [[fault]] name = "kill-leader", start = "5s", stop = "9s"
                                        [[fault]] name = "kill-leader", when = "term > 5", for = "3s"
random                                  drawn by the seed; --mtbf is the mean time between them

Commas join any of these, and the faults add up.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from raftmon.driver.quantities import duration_s, parts_of, plain_number, toml_table
from raftmon.driver.run.faults.base import FaultKind
from raftmon.monitor.message_rules.triggers import parse_trigger
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import whole_path
from raftmon.setup.util.file_names import has_suffix

_ENTRY = re.compile(
    r"(?P<name>[A-Za-z][\w-]*|[^()@,]+\.(?i:py)(?::\w+)?)(?:\((?P<options>[^()]*)\))?"
    r"(?:@when\((?P<when>.*)\)\.\.(?P<for>[^()]+)|@every\s+(?P<every>[^@,]+)|@(?!when\()(?!every\b)(?P<start>[^.@,]+(?:\.\d+)?[^.@,]*)\.\.(?P<stop>.*))?"
)


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """A planned fault, with times in seconds since the start of the workload.

    With ``when``, the fault starts when that trigger fires. Then ``start_s`` is 0, when the wait begins, and ``stop_s``
    is the fault's duration. ``asked_stop_s`` is the requested end if the workload ends before it, and otherwise None.
    A fault ``is_named`` by the user unless it is random or a default.
    """

    name: str
    start_s: float
    stop_s: float
    options: Mapping[str, str] = field(default_factory=dict)
    when: str | None = None
    asked_stop_s: float | None = field(default=None, compare=False)
    is_named: bool = field(default=True, compare=False)

    @property
    def cut_short(self) -> str:
        """Return a message if the workload ends before the fault should. Empty otherwise."""
        if self.asked_stop_s is None:
            return ""
        ends = f"it was to last until {self.asked_stop_s:g} s, and clients work for {self.stop_s:g} s"
        return f"{self.name} will be cut short: {ends} (--duration)"

    def to_json(self) -> dict[str, Any]:
        """Return the fault for config.json. ``when`` is included only if there is a trigger."""
        fields = asdict(self)
        del fields["asked_stop_s"], fields["is_named"]
        if self.when is None:
            del fields["when"]
        return fields


def _split_entries(text: str) -> list[str]:
    """Return the entries of a text of ``--fault``. The path of a schedule that stands alone may contain commas."""
    if has_suffix(text, ".toml") and os.path.exists(text):
        return [text]
    return [entry for entry in parts_of(text) if entry]


def with_whole_paths(text: str, folder: Path | None = None) -> str:
    """Return the text of ``--fault`` with absolute paths of the files in it, so that it works in any folder."""
    entries = []
    for entry in _split_entries(text):
        if has_suffix(entry, ".toml"):
            entries.append(os.path.abspath(entry))
            continue
        match = _ENTRY.fullmatch(entry)
        name = match["name"] if match else ""
        entries.append(whole_path(name, folder) + entry.removeprefix(name))
    return ",".join(entries)


def join_faults(texts: Iterable[str]) -> str:
    """Return one text, with absolute paths, for the values of repeated ``--fault`` options, which add up."""
    return ",".join(with_whole_paths(text) for text in texts if text.strip() not in ("", "none")) or "none"


def _share_intervals(entries: Sequence[str], kind_of: Callable[[str], FaultKind]) -> list[str]:
    """Apply ``@every`` to the faults before it: ``a,b,c@every 500ms`` repeats all three.

    It applies to those directly before it that have no time and can be repeated.
    """
    shared: list[str] = []
    every: str | None = None
    for entry in reversed(entries):
        match = _ENTRY.fullmatch(entry)
        if match is None or match["start"] is not None or match["when"] is not None:
            every = None  # an entry with its own time ends the series
        elif match["every"] is not None:
            every = match["every"].strip()
        elif every:
            kind = kind_of(match["name"])
            if "every" not in kind.options:
                every = None  # so does a fault that cannot be repeated
            elif "every" not in _parse_options(match["options"], entry, kind):
                entry = f"{entry}@every {every}"
        shared.append(entry)
    return shared[::-1]


def _parse_time_s(text: str, run_s: float, what: str) -> float:
    """Parse a time such as ``10s``, or ``50%`` of the run. ``what`` names the fault in the InputError."""
    text = text.strip()
    if text.endswith("%"):
        try:
            return float(text[:-1]) / 100 * run_s
        except ValueError:
            raise InputError(f"--fault {what}: {text!r} is not a time: write 10s or 50%") from None
    return duration_s(text, f"--fault {what}")


def _parse_options(text: str | None, what: str, kind: FaultKind) -> dict[str, str]:
    """Parse ``name=value,name=value``. The first option needs no name. ``what`` names the fault in the InputError."""
    options: dict[str, str] = {}
    for part in filter(None, (text or "").split(",")):
        name, equals, value = part.partition("=")
        if not equals:
            if part.strip() in kind.options:
                raise InputError(f"--fault {what}: the option {part.strip()!r} has no value: write (name=value)")
            if options or not kind.options:
                why = "write (name=value)" if kind.options else "this fault has no options"
                raise InputError(f"--fault {what}: {part.strip()!r} is not an option with a value: {why}")
            # A first value without a name belongs to the fault's first option.
            name = next(iter(kind.options))
            value = part
        options[name.strip()] = value.strip()
    return options


def check_triggers(faults: Sequence[PlannedFault], hosts: Sequence[str]) -> None:
    """Raise InputError for the first fault whose trigger cannot be read or names none of ``hosts``."""
    for fault in faults:
        if fault.when is not None:
            try:
                parse_trigger(fault.when, hosts)
            except InputError as error:
                raise InputError(f"--fault {fault.name}: {error}") from error


def _default_times(index: int, count: int, run_s: float, kind: FaultKind) -> tuple[float, float]:
    """Return the start and stop of a fault without times.

    A single fault gets the middle third of the run. Several get equal shares of the time from 25% to 90%.
    """
    if kind.window is not None:
        start_fraction, stop_fraction = kind.window
        return start_fraction * run_s, stop_fraction * run_s
    if count == 1:
        return run_s / 3, 2 * run_s / 3
    share = 0.65 * run_s / count
    start = 0.25 * run_s + index * share
    return start, start + 0.7 * share  # the cluster recovers in the rest of the share


def _plan_fault(
    name: str, options: dict[str, str], times: Mapping[str, Any], usual: tuple[float, float], run_s: float, what: str
) -> PlannedFault:
    """Return a fault with its times in seconds, cut at the end of the run. Raises InputError.

    ``times`` has the texts ``start`` and ``stop``, whose defaults are ``usual``, or a trigger ``when`` and a duration
    ``for``. ``what`` names the fault in errors.
    """
    if times.get("when"):
        when = str(times["when"]).strip().removeprefix("when ").strip()
        lasts_s = _parse_time_s(str(times["for"]), run_s, what)
        return PlannedFault(name, start_s=0.0, stop_s=min(lasts_s, run_s), options=options, when=when)

    default_start_s, default_stop_s = usual
    start_s = _parse_time_s(str(times["start"]), run_s, what) if times.get("start") else default_start_s
    stop_s = _parse_time_s(str(times["stop"]), run_s, what) if times.get("stop") else max(default_stop_s, start_s)
    if not 0 <= start_s <= stop_s:
        raise InputError(f"--fault {name}: it would stop at {stop_s:g} s, before its start")
    if start_s >= run_s:
        raise InputError(f"--fault {name}: it would start at {start_s:g} s, after the workload's {run_s:g} s")
    return PlannedFault(name, start_s, min(stop_s, run_s), options, asked_stop_s=stop_s if stop_s > run_s else None)


def _from_toml(path: Path, kind_of: Callable[[str], FaultKind], run_s: float) -> list[PlannedFault]:
    """Read the ``[[fault]]`` entries of a schedule. Keys other than the name and the times are options."""
    tables = toml_table(path, "--fault", "schedule")
    entries = tables.pop("fault", None)
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise InputError(f"--fault {path}: it has no [[fault]] entries")
    if tables:
        raise InputError(f"--fault {path}: {min(tables)!r} would be ignored: a schedule has only [[fault]] entries")

    planned = []
    for number, entry in enumerate(entries, 1):
        what = f"{path}, [[fault]] {number}"
        if "name" not in entry:
            raise InputError(f"--fault {what}: it has no name")
        for word, other in (("when", "for"), ("for", "when")):
            if word in entry and other not in entry:
                raise InputError(f'--fault {what}: {word} needs {other}: write when = "term > 5" and for = "3s"')
        if "when" in entry and ("start" in entry or "stop" in entry):
            raise InputError(f"--fault {what}: it has a trigger and a time: leave out when and for, or start and stop")

        default_times = _default_times(number - 1, len(entries), run_s, kind_of(str(entry["name"])))
        options = {
            key: str(setting) for key, setting in entry.items() if key not in ("name", "start", "stop", "when", "for")
        }
        times = {name: str(value) for name, value in entry.items()}  # so that the number 0 counts as given
        planned.append(_plan_fault(entry["name"], options, times, default_times, run_s, what))
    return planned


def _random_plan(known: Sequence[str], run_s: float, mtbf_s: float, random: Random) -> list[PlannedFault]:
    """Return random faults, one after another.

    The gaps are exponential with mean ``mtbf_s`` (Poisson arrivals). Each fault lasts between 1 s and ``mtbf_s``.

    None starts after 90% of the run, and all end by 95%.
    """
    planned = []
    start_s = min(random.expovariate(1 / mtbf_s), run_s / 3)  # so that a short run has a fault, too
    while start_s < 0.9 * run_s:
        stop_s = min(start_s + random.uniform(1.0, max(1.0, mtbf_s)), 0.95 * run_s)
        planned.append(PlannedFault(random.choice(list(known)), round(start_s, 3), round(stop_s, 3), is_named=False))
        start_s = stop_s + random.expovariate(1 / mtbf_s)
    return planned


def fault_and_options(text: str, kind_of: Callable[[str], FaultKind]) -> tuple[str, dict[str, str]]:
    """Parse ``NAME`` or ``NAME(option=value)``, and return the name and the options. Raises InputError."""
    match = _ENTRY.fullmatch(text.strip())
    if not match or any(match[part] is not None for part in ("when", "every", "start")):
        raise InputError(f"the fault {text!r} is not understood: write NAME or NAME(option=value), without a time")
    return match["name"], _parse_options(match["options"], text, kind_of(match["name"]))


def plan_faults(
    text: str,
    kind_of: Callable[[str], FaultKind],
    run_s: float,
    *,
    seed: str = "0",
    mtbf_s: float = 5.0,
    random_from: Sequence[str] = (),
) -> list[PlannedFault]:
    """Parse the text of ``--fault``, and return the faults in the order of their start. Raises InputError.

    ``kind_of`` returns the row for a name, or raises InputError. ``random`` draws from the names ``random_from``.
    Whether the hosts in triggers exist is not checked here: see ``check_triggers``.
    """
    planned = []
    entries = []
    random = Random(f"{seed}/faults")
    for entry in _split_entries(text.strip()):
        if entry == "random":
            planned += _random_plan(random_from, run_s, mtbf_s, random)
        elif has_suffix(entry, ".toml"):
            planned += _from_toml(Path(entry), kind_of, run_s)
        elif entry != "none":
            entries.append(entry)

    entries = _share_intervals(entries, kind_of)
    planned += [_plan_entry(entry, index, len(entries), kind_of, run_s) for index, entry in enumerate(entries)]
    check_triggers(planned, hosts=())
    return sorted(planned, key=lambda fault: fault.start_s)


def _plan_entry(entry: str, index: int, count: int, kind_of: Callable[[str], FaultKind], run_s: float) -> PlannedFault:
    """Parse one entry of ``--fault``. Its ``index`` among ``count`` entries decides its times if it has none."""
    match = _ENTRY.fullmatch(entry)
    if not match:
        raise InputError(
            f"--fault: {entry!r} is not understood: write NAME, NAME@10s..20s, NAME@when(TRIGGER)..3s or "
            "NAME(option=value)"
        )

    kind = kind_of(match["name"])
    options = _parse_options(match["options"], entry, kind)
    if match["every"] is not None:
        if "every" not in kind.options:
            raise InputError(f"--fault {entry}: {match['name']} cannot be repeated: give it @START..STOP")
        options["every"] = match["every"].strip()

    # "@every 1s" and "@10s.." last until the run ends.
    is_open_ended = match["every"] is not None or match["start"] is not None
    default_times = (0.0, run_s) if is_open_ended else _default_times(index, count, run_s, kind)
    return _plan_fault(match["name"], options, match.groupdict(), default_times, run_s, entry)


def fault_text(fault: PlannedFault) -> str:
    """Return a planned fault as the text of ``--fault``, which ``plan_faults`` can parse. Times are rounded to ms."""
    options = ",".join(f"{name}={value}" for name, value in fault.options.items())
    start = f"{plain_number(fault.start_s, 3)}s" if fault.when is None else f"when({fault.when})"
    name = f"{fault.name}({options})" if options else fault.name
    return f"{name}@{start}..{plain_number(fault.stop_s, 3)}s"


def schedule_text(faults: Sequence[PlannedFault]) -> str:
    """Return the faults as the text of ``--fault``, separated by commas, or ``none``."""
    return ",".join(map(fault_text, faults)) or "none"
