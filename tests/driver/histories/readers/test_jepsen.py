"""Lines of EDN are read as the forms in them, and no text makes a reader raise."""

import contextlib
import random

import pytest

from raftmon.driver.histories.readers.edn import EdnError, forms
from raftmon.driver.histories.readers.jepsen import read_edn, read_text_log

PIECES = [
    ":type", ":f", " ", ", ", "nil", "1", "-23", ":a", '"x y"', "[1 2]", "[nil 4]", "[1, nil]", "[]", "{", "}", "#",
    "\\", "1.5", "true", ";", "[[1]]", '"a\\"b"', "12N", "nilx", "[12a]",
]  # fmt: skip


def line(rng):
    if rng.random() < 0.5:
        return "{" + "".join(rng.choice(PIECES) for _ in range(rng.randint(1, 6))) + "}"
    pairs = (
        f":{rng.choice('abc')} {rng.choice(PIECES)}{rng.choice([' ', ', ', ''])}" for _ in range(rng.randint(0, 3))
    )
    return "{" + "".join(pairs) + "}"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_line_is_read_as_the_form_in_it(seed):
    rng = random.Random(seed)
    read = 0
    for _ in range(3000):
        text = "{:type :ok, :process 0, :f :write, :value " + rng.choice(PIECES) + rng.choice(PIECES) + "}"
        events = read_edn(text.encode())
        if len(events) and not (events.problems or events.marks):
            read += 1
            assert [value.get("value") for _, value in forms(text)] == events.value
    assert read > 300


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_no_text_makes_the_readers_raise(seed):
    rng = random.Random(seed)
    for _ in range(500):
        text = "\n".join(line(rng) for _ in range(rng.randint(0, 4)))
        for read in (read_edn, read_text_log):
            assert len(read(text.encode() if read is read_edn else text)) >= 0
        with contextlib.suppress(EdnError):
            assert all(0 <= position <= len(text) for position, _ in forms(text))
