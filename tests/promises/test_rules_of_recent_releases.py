"""Unit tests of rules that were written for caa1323 give the results that they gave there."""

import runpy
from pathlib import Path

PROGRAMS = Path(__file__).with_name("programs") / "caa1323"


def test_a_repeated_line_is_a_retransmission():
    runpy.run_path(str(PROGRAMS / "retransmission.py"))["test_the_retransmission_passes"]()


def test_equal_samples_get_their_full_delay(capsys):
    runpy.run_path(str(PROGRAMS / "equal_samples.py"))

    delays = [line[line.index("[") :] for line in capsys.readouterr().out.splitlines()]
    assert delays == ["[(50.0,), (50.0,), (50.0,)]"] * 6
