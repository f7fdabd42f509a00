"""Try rules without a network: ``replay(rules, packets)``, for tests of your own rules.

A packet or a message is a line of text. A packet can also be a ``Sample`` with your own bytes::

    5ms n1->n2 tcp 40000->2380 psh ack "hello"        at 5 ms, from n1 to n2, with that payload
    n2->n1 udp 5000->6000 bytes 100                   at the same time as the line before, 100 bytes of payload
    n1->n2 MsgApp term 2 index 7 put "k1" "23"        a Raft message with one entry
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from raftmon.monitor.dry_run.evaluator import DryRun, MessageResult, ReplayResult
from raftmon.monitor.dry_run.recording import open_recording
from raftmon.monitor.dry_run.samples import MessageSample, Sample, parse_samples
from raftmon.monitor.rules.rule import RuleSet
from raftmon.monitor.rules.scripts import Scripts
from raftmon.monitor.rules.sources import PythonRule, RuleSource, Subject, is_python
from raftmon.setup.errors import InputError

Rules = RuleSet | Scripts | str | PythonRule | Sequence[dict[str, Any] | str | PythonRule]


def replay(
    rules: Rules,
    packets: Iterable[str | Sample | MessageSample] | Path,
    *,
    seed: str = "replay",
    strict: bool = True,
    options: Mapping[str, str] | None = None,
    match: str | None = None,
    on: Subject | None = None,
) -> list[ReplayResult | MessageResult]:
    """Evaluate packets and messages in their order, and return a result for each.

    ``rules`` is what ``monitor.add`` takes, or a list of that: a line, a function, a class or its instance, or a file.
    ``match``, ``on`` and ``options`` are as there. The code runs in this process, on its own variables. ``packets`` can
    be the Path of a run, a messages.sqlite or a capture. Its packets are evaluated only if a rule acts on packets, and
    its times count from its start.

    A line has an optional time and a link. For a packet, it goes on with ``tcp``, ``udp`` or ``icmp``, ports, flags,
    and ``"payload"`` or ``bytes 100``. For a message, it goes on with the kind, numbers such as ``index 7``,
    ``reject``, ``context "…"``, ``group "…"``, ``put "key" "value"`` and ``op lease_revoke``. Repeat a line to imitate
    a retransmission. A packet's result has ``dropped``, ``delays_ms``, ``data`` and ``verdict``, and a message's has
    ``dropped``, ``released`` and ``actions``.

    Exceptions in user code are raised as UserCodeError unless ``strict`` is false. Raises InputError for invalid rules,
    and if all rules act on messages and only packets are given, or the reverse.
    """
    lines, sources = _split_rules(rules, match, on)
    if (options or match or on) and not sources:
        raise InputError("options, match and on have no effect without a rules file or a function: give one")

    def load(dry_run: DryRun, names: Sequence[str]) -> None:
        scripts = rules if isinstance(rules, Scripts) else None
        if sources:
            # A sample need not have all the hosts that ``match`` names.
            hosts = names if match else dry_run.names
            scripts = Scripts(
                sources, names=hosts, links=dry_run.links, seed=dry_run.seed, options=options, strict=strict
            )
        dry_run.applies_link_rules = True
        dry_run.load(lines, names, scripts)

    if isinstance(packets, Path):
        with open_recording(packets) as recording:
            dry_run = DryRun(recording.links, seed, strict=strict, codec=recording.codec)
            load(dry_run, recording.names)
            return list(dry_run.evaluate(recording.read_samples(with_packets="packet" in dry_run.stages)))

    samples = parse_samples([packets] if isinstance(packets, str) else packets)
    dry_run = DryRun(list(dict.fromkeys(sample.link for sample in samples)), seed, strict=strict)
    load(dry_run, ())

    given = {"packet" if isinstance(sample, Sample) else "message" for sample in samples}
    if given == {"packet"} and dry_run.stages == {"message"}:
        raise InputError("these rules act on messages, and only packets are given: add a line such as n1->n2 MsgApp")
    if given == {"message"} and dry_run.stages == {"packet"}:
        raise InputError("these rules act on packets, and only messages are given: add a line such as n1->n2 bytes 9")
    return list(dry_run.evaluate(samples))


def _split_rules(rules: Any, match: str | None, on: Subject | None) -> tuple[list[Any], list[RuleSource]]:
    """Return the rules that are lines or objects of JSON, and those in Python."""
    if isinstance(rules, Scripts):
        return [], []
    lines = []
    sources: list[RuleSource] = []
    for rule in [rules] if isinstance(rules, str | dict) or is_python(rules) else rules:
        if is_python(rule):
            sources.append(RuleSource.of(rule, match, on).with_free_name([source.name for source in sources]))
        else:
            lines.append(rule)
    return lines, sources
