"""What cannot be run is refused before any run is, and a comparison goes on where it was interrupted."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from raftmon.driver.scenarios.experiments import side_by_side
from raftmon.driver.trials.single_run import RunRow
from tests.driver.scenarios.experiments.test_side_by_side import RUN


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (["--systems", "memory", "--workloads", "bank"], "memory/bank"),
        (["--systems", "no-such-system"], "no-such-system"),
        (["--systems", "memory,"], "empty entry"),
        (["--nodes", "three"], "give whole numbers"),
        (["--jobs", "0", "--systems", "memory"], "--jobs is 0"),
    ],
)
def test_it_is_refused_in_words(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], options: list[str], said: str
) -> None:
    assert main(["sweep", "--store", str(tmp_path / "store"), *options]) == 64
    assert said in capsys.readouterr().err


def test_a_comparison_goes_on_where_it_was_interrupted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    begun: list[tuple[str, str]] = []

    def run(options: tuple[str, ...], store: Path, *, timeout_s: float) -> RunRow:
        assert options[:2] == ("--name", f"compare-{options[3]}")
        begun.append((options[3], options[options.index("--seed") + 1]))
        if len(begun) == 3:
            raise KeyboardInterrupt
        return RunRow(verdict="valid", path=f"{store}/{len(begun)}")

    def read_run(folder, system):
        return replace(RUN, system=system, row=replace(RUN.row, unsent=int(folder.path.name)))

    monkeypatch.setattr(side_by_side, "run_or_raise", run)
    monkeypatch.setattr(side_by_side, "read_run", read_run)
    asked = ["compare", "--systems", "memory,nothing", "--repeat", "2", "--json", "--store", str(tmp_path)]
    options = ["--", "--fault", "none"]
    assert main([*asked, *options]) == 130
    assert main([*asked, "--resume", *options]) == 0
    assert begun == [("memory", "1"), ("nothing", "1"), ("memory", "2"), ("memory", "2"), ("nothing", "2")]
    found = json.loads(capsys.readouterr().out)
    assert {name: [one["unsent"] for one in rows] for name, rows in found.items()} == {
        "memory": [1, 4],
        "nothing": [2, 5],
    }
    assert main([*asked, *options]) == 0  # without --resume all is run again
    assert len(begun) == 9
