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
from raftmon.monitor.dry_run.samples import MessageSample, Sample, craft, parse_packet, parse_samples
from raftmon.monitor.rules.rule import RuleSet
from raftmon.monitor.rules.scripts import Scripts
from raftmon.setup.errors import InputError

__all__ = ["MessageResult", "MessageSample", "ReplayResult", "Sample", "craft", "parse_packet", "replay"]

Rules = RuleSet | Scripts | str | Path | Sequence[dict[str, Any] | str]


def replay(
    rules: Rules,
    packets: Iterable[str | Sample | MessageSample] | Path,
    *,
    seed: str = "replay",
    strict: bool = True,
    options: Mapping[str, str] | None = None,
) -> list[ReplayResult | MessageResult]:
    """Evaluate packets and messages in their order, and return a result for each.

    ``rules`` are lines or objects, a rules file (a Path or Scripts), or a RuleSet. ``options`` become
    ``context.options`` of the file. ``packets`` can be the Path of a run, a messages.sqlite or a capture. Its packets
    are evaluated only if a rule acts on packets, and its times count from its start.

    Exceptions in user code are raised as UserCodeError unless ``strict`` is false. Raises InputError for invalid rules,
    and if all rules act on messages and only packets are given, or the reverse.
    """
    if options and not isinstance(rules, Path):
        raise InputError("options have no effect without a rules file: give the rules as the Path of one")

    if isinstance(packets, Path):
        with open_recording(packets) as recording:
            dry_run = DryRun(recording.links, seed, strict=strict, codec=recording.codec)
            _load(dry_run, rules, recording.names, options)
            return list(dry_run.evaluate(recording.read_samples(with_packets="packet" in dry_run.stages)))

    samples = parse_samples(packets)
    dry_run = DryRun(list(dict.fromkeys(sample.link for sample in samples)), seed, strict=strict)
    _load(dry_run, rules, (), options)

    given = {"packet" if isinstance(sample, Sample) else "message" for sample in samples}
    if given == {"packet"} and dry_run.stages == {"message"}:
        raise InputError("these rules act on messages, and only packets are given: add a line such as n1->n2 MsgApp")
    if given == {"message"} and dry_run.stages == {"packet"}:
        raise InputError("these rules act on packets, and only messages are given: add a line such as n1->n2 bytes 9")
    return list(dry_run.evaluate(samples))


def _load(dry_run: DryRun, rules: Rules, names: Sequence[str], options: Mapping[str, str] | None) -> None:
    if isinstance(rules, Path):
        rules = Scripts([rules], names=dry_run.names, links=dry_run.links, seed=dry_run.seed, options=options)

    if isinstance(rules, Scripts):
        dry_run.load([], names, rules)
    elif isinstance(rules, str):
        dry_run.load([rules], names)
    else:
        dry_run.load(rules, names)
