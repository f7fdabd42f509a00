"""Actions refuse parameters outside their ranges."""

from dataclasses import replace

import pytest

from raftmon.rules import corrupt, delay, duplicate, loss, loss_bursts, pause, rate, release, reorder, replay, rewrite
from raftmon.setup.errors import InputError

HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("action", "field", "least", "most"),
    [
        (delay(1), "ms", 0, HOUR_MS),
        (delay(1), "jitter_ms", 0, HOUR_MS),
        (delay(1), "correlation", 0, 1),
        (loss(1), "probability", 0, 1),
        (loss_bursts(1, 1), "good", 0, 1),
        (duplicate(), "copies", 1, 100),
        (duplicate(), "gap_ms", 0, HOUR_MS),
        (reorder(1), "ms", 0, HOUR_MS),
        (corrupt(), "bits", 1, 1000),
        (rate(1), "kbit_s", 0.001, 1e9),
        (rate(1), "queue_bytes", 0, 2**26),
        (rate(1), "burst_bytes", 1, 2**26),
        (release(), "count", 1, 2**31),
        (pause("n1"), "ms", 1, HOUR_MS),
        (replay("leader changes"), "last", 1, 10_000),
    ],
)
def test_a_number_is_accepted_exactly_within_its_range(action, field, least, most):
    for value in (least, most):
        assert getattr(replace(action, **{field: value}), field) == value

    for value in (least - 1, most + 1):
        with pytest.raises(InputError, match=f"not {value}"):
            replace(action, **{field: value})


@pytest.mark.parametrize(
    ("make", "advice"),
    [
        (lambda: corrupt(1.5), "a whole number"),
        (lambda: rate(1, queue_bytes=1.5), "a whole number"),
        (lambda: rate(1, burst_bytes=1.5), "a whole number"),
        (lambda: release(1.5), "a whole number"),
        (lambda: replay("leader changes", 1.5), "a whole number"),
        (lambda: replay(" "), "needs a trigger"),
        (lambda: delay(1, keep_order=0), "true or false"),
        (lambda: corrupt(repair="yes"), "true or false"),
        (rewrite, "needs a field"),
        (lambda: rewrite(b"x", term=1), "but not both"),
        (lambda: rewrite(term=-1), "must be an integer"),
        (lambda: rewrite(term=True), "must be an integer"),
        (lambda: rewrite(key=1), "must be text or bytes"),
        (lambda: rewrite(reject=1), "must be True or False"),
        (lambda: rewrite(size=1), "cannot change 'size'"),
    ],
)
def test_a_wrong_parameter_is_refused_with_advice(make, advice):
    with pytest.raises(InputError, match=advice):
        make()


def test_rewrite_takes_text_as_utf_8():
    assert rewrite(key="é") == rewrite(key=b"\xc3\xa9")
