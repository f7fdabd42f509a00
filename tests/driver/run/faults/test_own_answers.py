"""What a fault of one's own may answer."""

from random import Random
from types import SimpleNamespace

import pytest

from raftmon.driver.run.faults.base import Effect, started, why_unavailable


@pytest.mark.parametrize(
    ("answer", "reason"),
    [(None, None), (True, None), ("", None), ("no disk", "no disk"), (False, "its method available returned False")],
)
def test_a_fault_is_available_unless_it_says_why_not(answer, reason):
    assert why_unavailable(SimpleNamespace(available=lambda _: answer), None) == reason


def test_what_it_did_may_be_told_in_a_sentence_or_not_at_all():
    def effect(answer):
        return started(SimpleNamespace(name="mine", start=lambda *_: answer), None, Random(1))

    assert effect(None) == Effect("mine began")
    assert effect("filled the disk") == Effect("filled the disk")
    assert effect(Effect("x", ("n1",))).nodes == ("n1",)
    with pytest.raises(TypeError, match=r"start returned int: return Effect\(sentence"):
        effect(7)
