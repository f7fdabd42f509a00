"""What the row of a failed run says."""

from raftmon.driver.trials.run_trial import select_last_lines


def test_the_output_of_a_failed_run_is_cut_between_lines():
    lines = [f"line {number}: see docs/troubleshooting.md" for number in range(100)]
    kept = select_last_lines("\n".join(lines) + "\n").split("\n")
    assert 10 < len(kept) < 100
    assert kept == lines[-len(kept) :]


def test_a_long_last_line_keeps_its_beginning():
    kept = select_last_lines("earlier\nraftmon run: " + "x" * 5000)
    assert kept.startswith("raftmon run: ")
    assert len(kept) == 1000
