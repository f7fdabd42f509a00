"""raftpb's messages, read at once: the same as field by field, whichever fields a version writes."""

from __future__ import annotations

import random

import pytest

from raftmon.adapters.etcd.codec import raftpb
from tests.monitor.raft.wire import scalar, sized

_NUMBERS = (0, 1, 300, 2**40, 2**64 - 1)
_NO_SNAPSHOT = sized(9, sized(2, sized(1, scalar(5, 0)) + scalar(2, 0) + scalar(3, 0)))


def _message(dice: random.Random, share: float) -> bytes:
    """A message of which each field is written with this probability; 104 ("h") is also the tag of ``vote``."""

    def perhaps(field: bytes) -> bytes:
        return field if dice.random() < share else b""

    out = perhaps(scalar(1, dice.randrange(24)))
    out += b"".join(perhaps(scalar(number, dice.choice(_NUMBERS))) for number in (2, 3, 4, 5, 6))
    for _ in range(dice.choice((0, 0, 1, 3))):
        entry = perhaps(scalar(1, dice.randrange(3))) + perhaps(scalar(2, 4)) + perhaps(scalar(3, dice.randrange(400)))
        out += sized(7, entry + perhaps(sized(4, dice.randbytes(dice.randrange(5)))))
    out += perhaps(scalar(8, dice.randrange(400))) + perhaps(_NO_SNAPSHOT)
    out += perhaps(scalar(10, dice.randrange(2))) + perhaps(scalar(11, dice.randrange(300)))
    out += perhaps(sized(12, dice.choice((b"", b"h\0", b"hhhh", dice.randbytes(8)))))
    return out + perhaps(scalar(13, dice.choice((0, 5, 600))))


@pytest.mark.parametrize("share", [0.2, 0.7, 1])
def test_whatever_is_left_out_is_read_as_field_by_field_and_not_that_way(
    share: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    dice, by_field = random.Random(share), raftpb._read_field_by_field
    found = [_message(dice, share) for _ in range(1500)]
    wanted = [by_field(one, 0, len(one)) for one in found]
    monkeypatch.setattr(
        raftpb, "_read_field_by_field", lambda *_: pytest.fail("a message that the quick way should read")
    )
    assert [raftpb.read_message(b"xx" + one + b"yy", 2, 2 + len(one)) for one in found] == wanted


def test_fields_out_of_order_and_unknown_ones_are_read_too() -> None:
    message = raftpb.read_message(data := scalar(4, 7) + scalar(1, 8) + sized(77, b"abc"), 0, len(data))
    assert (message.type, message.term, message.unknown_bytes) == (8, 7, 3)
