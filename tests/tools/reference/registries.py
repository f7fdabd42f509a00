"""The reference of faults, checkers, anomalies and workloads, from their tables in the code."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from raftmon.driver.checkers.registry import CHECKERS
from raftmon.driver.cli.listing import fold_faults, list_fault_needs, summarize_fault
from raftmon.driver.run.faults.base import SELECTORS
from raftmon.driver.workloads.registry import WORKLOADS
from tests.driver.checkers.scenarios.groups import GROUPS
from tests.tools.reference.markdown import format_code, format_names, format_prose, format_table

_REST_IS_GENERATED = "<!-- `make docs` writes the rest. -->"
_MIN_USES = 3
"""An option is explained above the table if this many faults or workloads share it."""
_CYCLE_SUFFIXES = ("-process", "-realtime")
_WORKLOAD_NOTES = Path(__file__).with_name("workload_notes.md")
_CHECKED = {
    "register": "the registers are linearizable",
    "uniform": "the registers are linearizable",
    "set": "no element is lost or stale",
    "append": "the transactions are strictly serializable, as in Elle",
    "bank": "the sum of the balances never changes, and no transfer is lost",
    "lock": "the lock never has two holders, and the set that it protects loses no element",
    "watch": "every change is seen once, in order, and no write is lost",
    "lease": "a key exists while its lease is alive, and is deleted soon after the lease ends; no write is lost",
    "kubernetes": "etcd's nine watch guarantees hold, and lists, revisions and preconditions are correct",
    "txn": "the results match a replay in revision order",
    "queue": "no message is lost or invented, and first deliveries are in order",
    "log": "no record is lost, duplicated or reordered, and no aborted record is read",
    "reads": "the registers are linearizable, and every read matches the log at its revision",
    "mixed": "the registers, the transactions and the watches are all correct",
}
"""By workload, what its checkers require."""


def describe_faults() -> Iterator[str]:
    """Yield the paragraphs of the page on faults."""
    yield "# All faults"
    yield format_code("raftmon run --fault 'stutter(node=leader,most=2s)@5s..15s'", "sh")
    yield "[The guide](../faults.md) explains schedules and triggers. `raftmon list faults` prints this table."
    yield f"NODES is a node's name, or one of {format_names(SELECTORS)}."

    faults = fold_faults()
    common = _find_common_options(
        (key, option.help) for kind in faults.values() for key, option in kind.options.items()
    )
    yield from _describe_common_options(common, "faults")

    rows = []
    for name, kind in sorted(faults.items()):
        options = [_describe_option(key, option.default, option.help, common) for key, option in kind.options.items()]
        rows.append((f"`{name}`", summarize_fault(name, kind), "\n".join(options), ", ".join(list_fault_needs(kind))))
    yield format_table(("fault", "what it does", "options and their defaults", "needs"), rows)


def _find_common_options(options: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the meanings of the options that several rows share, given each use of an option with its meaning."""
    # The most frequent meaning of a name comes last, and so replaces the others.
    return {key: meaning for (key, meaning), count in Counter(options).most_common()[::-1] if count >= _MIN_USES}


def _describe_common_options(common: Mapping[str, str], plural: str) -> Iterator[str]:
    yield f"Unless a row says otherwise, these options mean the same in all {plural}:"
    yield "\n".join(f"- `{key}`: {meaning}" for key, meaning in sorted(common.items()))


def _describe_option(key: str, default: object, meaning: str, common: Mapping[str, str]) -> str:
    return f"`{key}={default}`" + ("" if common.get(key) == meaning else f": {meaning}")


def write_checkers(page: str) -> str:
    """Return the page on checkers with its written part, followed by the lists of checkers and of anomalies."""
    written = page[: page.index(_REST_IS_GENERATED)]
    return written + "\n\n".join([_REST_IS_GENERATED, *_describe_checkers(), *_describe_anomalies()]) + "\n"


def _describe_checkers() -> Iterator[str]:
    yield "## All checkers"
    yield (
        "Besides `linearizable-MODEL`, there are these checkers. "
        "An option follows the name, as in `--checker queue:order=any`. "
        "`raftmon check --list` prints the functions that each checker understands."
    )

    rows = []
    for name, kind in sorted(CHECKERS.items()):
        if name.startswith("linearizable-"):  # the written part names them
            continue
        options = [_describe_checker_option(option, meaning) for option, meaning in kind.options.items()]
        rows.append((f"`{name}`", kind.summary, "\n".join(options)))
    yield format_table(("checker", "what it checks", "options"), rows)


def _describe_checker_option(option: str, meaning: str) -> str:
    if meaning == CHECKERS["register"].options["level"]:
        return f"[`{option}`](#consistency-levels)"
    return f"`{option}`: {meaning}"


def _describe_anomalies() -> Iterator[str]:
    """Yield the anomalies of transactions with their meanings, and the names of the others.

    The texts are those of the checkers' test histories.
    """
    yield "## Anomalies"
    yield (
        "The anomalies of transactions are from Adya (1999) and Elle. Most of them occur on lists and on registers. "
        "The suffix `-process` means that a cycle also depends on the order of one process's transactions, and "
        "`-realtime` that it depends on real time."
    )

    transactions, *others = (
        (title, [one for one in examples if not one.facts.get("quiet") and not one.title.endswith(_CYCLE_SUFFIXES)])
        for title, _, examples in GROUPS
    )
    yield "\n".join(f"- `{example.title}`: {format_prose(example.text)}" for example in transactions[1])
    yield "The other checkers describe each finding in its message. It has one of these names:"
    rows = [(title, format_names(example.title for example in examples)) for title, examples in others]
    yield format_table(("in", "anomalies"), rows)


def describe_workloads() -> Iterator[str]:
    """Yield the paragraphs of the page on workloads."""
    yield "# All workloads"
    yield format_code("raftmon run --workload bank --workload-option accounts=20", "sh")
    yield (
        "A workload defines the operations that the clients send, and ends with final reads of all keys that it used. "
        "[The table of systems](systems.md) shows where each works. `raftmon list workloads` lists them too."
    )

    common = _find_common_options(option for kind in WORKLOADS.values() for option in kind.options.items())
    yield from _describe_common_options(common, "workloads")

    rows = []
    for name, kind in WORKLOADS.items():
        parameters = kind.parameters().items()
        options = [_describe_option(key, value.default, kind.options[key], common) for key, value in parameters]
        rows.append((f"`{name}`", kind.summary, _CHECKED[name], "\n".join(options)))
    yield format_table(("workload", "what clients do", "what is checked", "options and their defaults"), rows)
    yield _WORKLOAD_NOTES.read_text().strip()
