"""The keywords of the rule language for actions on packets, one row per keyword."""

from __future__ import annotations

from typing import Any

from raftmon.monitor.rules.actions import kinds
from raftmon.monitor.rules.language.cursor import Cursor, RuleWord, constant, duration, host, literal, number, share

_DISTRIBUTIONS = ("uniform", "normal", "pareto")


def _parse_delay(cursor: Cursor, _word: str) -> kinds.Action:
    """Parse what follows ``delay``: ``50ms [±10ms] [normal] [unordered]``, or tc's ``50ms 10ms 25%``."""
    options: dict[str, Any] = {"ms": cursor.time_ms()}
    if cursor.accept("±", "+-"):
        options["jitter_ms"] = cursor.time_ms()
    elif cursor.at_time():  # as in tc, where a percentage after the jitter is a correlation
        options["jitter_ms"] = cursor.time_ms()
        if cursor.at_number("%"):
            options["correlation"] = cursor.share()

    if cursor.accept("distribution") and not cursor.at(*_DISTRIBUTIONS):
        cursor.fail(f"expected {', '.join(_DISTRIBUTIONS)}, not {cursor.here}")
    if cursor.at(*_DISTRIBUTIONS):
        options["distribution"] = cursor.take().text
    if cursor.accept("unordered"):
        options["keep_order"] = False
    return kinds.Delay(**options)


def _parse_loss(cursor: Cursor, _word: str) -> kinds.Action:
    """Parse what follows ``loss``: a percentage, or a model of bursts."""
    if cursor.accept("gemodel"):
        return _parse_gemodel(cursor)
    if cursor.accept("bursts"):
        return _parse_loss_bursts(cursor)
    if cursor.at("state"):
        cursor.fail("tc's model with four states is not known here: write loss bursts enter 1% leave 30%")

    cursor.accept("random")  # optional, as in tc
    loss = kinds.Loss(cursor.share())
    if cursor.at_number("%"):
        cursor.fail(
            "tc's second percentage is a correlation: write loss bursts enter 1% leave 30% for losses that come "
            "together, or probability 25% for a rule that acts on a quarter of the packets"
        )
    return loss


def _parse_gemodel(cursor: Cursor) -> kinds.LossBursts:
    """Parse tc's form of loss bursts: one to four percentages, in the order enter, leave, bad, good."""
    shares = [cursor.share()]
    while cursor.at_number("%") and len(shares) < 4:
        shares.append(cursor.share())
    if len(shares) == 1:
        return kinds.LossBursts(enter=shares[0], leave=1 - shares[0])
    return kinds.LossBursts(*shares)


def _parse_loss_bursts(cursor: Cursor) -> kinds.LossBursts:
    """Parse ``enter 1% leave 30% [bad 90%] [good 1%]``."""
    options: dict[str, float] = {}
    for word in ("enter", "leave"):
        cursor.expect_text(word)
        options[word] = cursor.share()
    for word in ("bad", "good"):
        if cursor.accept(word):
            options[word] = cursor.share()
    return kinds.LossBursts(**options)


def _parse_duplicate(cursor: Cursor, _word: str) -> kinds.Action:
    copies = cursor.whole("a number of copies", 1, 100) if cursor.at_number("") else 1
    return kinds.Duplicate(copies, cursor.time_ms() if cursor.accept("gap") else 0.0)


def _parse_corrupt(cursor: Cursor, _word: str) -> kinds.Action:
    """Parse what follows ``corrupt``: ``[3 bits] [repaired]``."""
    bits = 1
    if cursor.at_number(""):
        bits = cursor.whole("a number of bits", 1, 1000)
        cursor.expect_text("bits", "bit")
    return kinds.Corrupt(bits, cursor.accept("repaired"))


def _parse_reorder(cursor: Cursor, _word: str) -> kinds.Action:
    if cursor.at_number("%"):
        share = cursor.here
        cursor.fail(
            f"tc's reorder needs a delay beside it; here it has a time of its own: write reorder 10ms {share.text}%, "
            "which holds that share of the packets back for 10 ms while others overtake them"
        )
    return kinds.Reorder(cursor.time_ms())


def _parse_rate(cursor: Cursor, _word: str) -> kinds.Action:
    """Parse what follows ``rate``: ``512kbit [queue 128kB | latency 50ms] [burst 10kB] [shared]``."""
    options: dict[str, Any] = {"kbit_s": cursor.kbit_s()}
    while cursor.at("queue", "burst", "latency", "shared"):
        word = cursor.take().text
        if word == "shared":
            options["shared"] = True
            continue

        token = cursor.here
        if word == "latency":  # tc's tbf: the longest waiting time in the queue
            word = "queue"
            size = int(cursor.time_ms() * options["kbit_s"] / 8)  # ms times kbit/s are bits
        else:
            size = cursor.byte_count()
        if f"{word}_bytes" in options:
            cursor.fail(f"the {word} was given before", token)
        options[f"{word}_bytes"] = size
    return kinds.Rate(**options)


def _parse_rewrite(cursor: Cursor, _word: str) -> kinds.Action:
    """Parse what follows ``rewrite``: ``"old" to "new"`` for a payload, or fields such as ``commit 0 term = 3``."""
    if cursor.here.kind == "string":
        find = cursor.literal()
        cursor.expect_text("to")
        return kinds.Replace(find, cursor.literal())

    fields: dict[str, int | bytes] = {}
    while cursor.at(*kinds.REWRITTEN_FIELDS):
        token = cursor.take()
        if token.text in fields:
            cursor.fail(f"{token.text} is rewritten twice", token)
        cursor.accept("=")
        fields[token.text] = _parse_field_value(cursor, token.text)
    if not fields:
        names = ", ".join(kinds.REWRITTEN_FIELDS)
        cursor.fail(f"expected bytes in double quotes, or a field of a message ({names}), not {cursor.here}")
    return kinds.RewriteMessage.of(**fields)


def _parse_field_value(cursor: Cursor, name: str) -> int | bytes:
    if name in kinds.REWRITTEN_NUMBERS:
        return cursor.whole(f"a number for {name}", 0, kinds.MAX_FIELD_NUMBER)
    if name in kinds.REWRITTEN_BYTES:
        return cursor.literal()
    return cursor.expect_text("true", "false") == "true"


def _write_rewritten_fields(action: kinds.RewriteMessage) -> str:
    words = ["rewrite"]
    for name, value in action.changes:
        words += (name, literal(value) if isinstance(value, bytes) else str(value).lower())
    return " ".join(words)


def _parse_node(cursor: Cursor) -> str:
    """Parse the one node that an action kills or pauses."""
    if cursor.at("source", "target"):
        return cursor.take().text
    token = cursor.here
    names = cursor.hosts()
    if names is None or len(names) != 1:
        cursor.fail("expected one node, source, target, leader or follower", token)
    return next(iter(names))


def _parse_kill(cursor: Cursor, _word: str) -> kinds.Action:
    """Parse what follows ``kill``: ``n3 [peers=silence]``."""
    options: dict[str, Any] = {"node": _parse_node(cursor)}
    if cursor.accept("peers"):
        cursor.accept("=")
        options["peers"] = cursor.expect_text("silence", "resets")
    return kinds.Kill(**options)


def _parse_pause(cursor: Cursor, _word: str) -> kinds.Action:
    node = _parse_node(cursor)
    return kinds.Pause(node, cursor.time_ms() if cursor.here.kind == "number" and cursor.here.unit != "%" else None)


def _write_delay(delay: kinds.Delay) -> str:
    text = f"delay {duration(delay.ms)}"
    if delay.correlation:
        text += f" {duration(delay.jitter_ms)} {share(delay.correlation)}"
    elif delay.jitter_ms:
        text += f" ±{duration(delay.jitter_ms)}"
    if delay.distribution != "uniform":
        text += f" {delay.distribution}"
    return text if delay.keep_order else f"{text} unordered"


def _write_duplicate(duplicate: kinds.Duplicate) -> str:
    text = "duplicate" if duplicate.copies == 1 else f"duplicate {duplicate.copies}"
    return f"{text} gap {duration(duplicate.gap_ms)}" if duplicate.gap_ms else text


def _write_corrupt(corrupt: kinds.Corrupt) -> str:
    text = "corrupt" if corrupt.bits == 1 else f"corrupt {corrupt.bits} bits"
    return f"{text} repaired" if corrupt.repair else text


def _write_rate(rate: kinds.Rate) -> str:
    default = kinds.Rate(rate.kbit_s)
    text = f"rate {number(rate.kbit_s)}kbit"
    if rate.queue_bytes != default.queue_bytes:
        text += f" queue {rate.queue_bytes}"
    if rate.burst_bytes != default.burst_bytes:
        text += f" burst {rate.burst_bytes}"
    return f"{text} shared" if rate.shared else text


def _write_node(node: str) -> str:
    return node if node in ("source", "target") else host(node)


PACKET_ACTIONS: tuple[RuleWord[kinds.Action], ...] = (
    constant("accept", kinds.Accept, "accepts the packet; later rules are not evaluated"),
    constant("drop", kinds.Drop, "drops the packet"),
    constant("reject", kinds.Reject, "drops it and answers with a TCP reset or an ICMP error"),
    RuleWord(
        "delay 50ms [±10ms] [normal|pareto] [unordered]",
        "delays it; ± adds jitter, unordered allows overtaking",
        _parse_delay,
        {kinds.Delay: _write_delay},
        {"delay": kinds.Delay},
    ),
    RuleWord(
        "loss 10% | loss bursts enter 1% leave 30%",
        "drops at random, independently or in bursts (Gilbert)",
        _parse_loss,
        {
            kinds.Loss: lambda x: f"loss {share(x.probability)}",
            kinds.LossBursts: lambda x: (
                f"loss bursts enter {share(x.enter)} leave {share(x.leave)} bad {share(x.bad)} good {share(x.good)}"
            ),
        },
        {"loss": kinds.Loss, "loss bursts": kinds.LossBursts},
    ),
    RuleWord(
        "duplicate [3] [gap 5ms]",
        "sends it twice, or 3 more times",
        _parse_duplicate,
        {kinds.Duplicate: _write_duplicate},
        {"duplicate": kinds.Duplicate},
    ),
    RuleWord(
        "reorder 10ms",
        "holds it so that later packets overtake it",
        _parse_reorder,
        {kinds.Reorder: lambda x: f"reorder {duration(x.ms)}"},
        {"reorder": kinds.Reorder},
    ),
    RuleWord(
        "corrupt [3 bits] [repaired]",
        "flips bits; repaired fixes the checksum afterwards",
        _parse_corrupt,
        {kinds.Corrupt: _write_corrupt},
        {"corrupt": kinds.Corrupt},
    ),
    RuleWord(
        "rate 512kbit [queue 128kB] [burst 10kB] [shared]",
        "limits the bit rate of each link; shared limits their sum",
        _parse_rate,
        {kinds.Rate: _write_rate},
        {"rate": kinds.Rate},
    ),
    RuleWord(
        'rewrite "old" to "new", rewrite commit 0',
        "replaces bytes of the payload, or sets fields of a Raft message",
        _parse_rewrite,
        {
            kinds.Replace: lambda x: f"rewrite {literal(x.find)} to {literal(x.put)}",
            kinds.RewriteMessage: _write_rewritten_fields,
        },
    ),
    RuleWord(
        "kill n3, kill source, kill leader [peers=silence]",
        "kills a node at once (SIGKILL), the first time it matches; what matched passes",
        _parse_kill,
        {kinds.Kill: lambda x: f"kill {_write_node(x.node)}" + (f" peers={x.peers}" if x.peers else "")},
    ),
    RuleWord(
        "pause n3 [2s]",
        "stops a node at once (SIGSTOP), the first time it matches, and resumes it after a time",
        _parse_pause,
        {kinds.Pause: lambda x: f"pause {_write_node(x.node)}" + ("" if x.ms is None else f" {duration(x.ms)}")},
    ),
    constant("freeze", kinds.Freeze, "stops all nodes at once, their clocks too, in `raftmon step`"),
    constant("mirror", kinds.Mirror, "records it, unless a later rule is unrecorded"),
    constant("unrecorded", kinds.Unrecorded, "does not record it in packets.pcapng, unless a later rule is mirror"),
)
