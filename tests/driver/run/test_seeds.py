"""The seed of a command that was given none."""

import pytest

from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.faults.config import trial_config
from raftmon.setup.errors import InputError
from tests.support.command_line import raftmon


def test_seeds_are_random_by_default(monkeypatch):
    monkeypatch.delenv("RAFTMON_SEED", raising=False)

    assert len({draw_seed() for _ in range(3)}) > 1


def test_searches_take_the_seed_of_the_environment(monkeypatch):
    monkeypatch.setenv("RAFTMON_SEED", "17")

    assert ApiSearchConfig(system="memory").seed == 17
    assert trial_config("memory").seed == "17"
    assert trial_config("memory", seed="3").seed == "3"


@pytest.mark.parametrize("wrong", ["seven", "-1", "1.5"])
def test_a_seed_that_is_no_whole_number_is_refused(monkeypatch, wrong):
    monkeypatch.setenv("RAFTMON_SEED", wrong)

    with pytest.raises(InputError, match=f"RAFTMON_SEED is '{wrong}': give a whole number"):
        draw_seed()


@pytest.mark.sandbox
@pytest.mark.parametrize(("options", "seed"), [((), "17"), (("--seed", "3"), "3")])
def test_a_run_takes_the_seed_of_the_environment_unless_it_is_given_one(monkeypatch, tmp_path, options, seed):
    monkeypatch.setenv("RAFTMON_SEED", "17")

    run = raftmon("run", "--system", "memory", "--fault", "none", "--duration", 1, "-v", *options, cwd=tmp_path)

    assert ["seed", seed] in [line.strip("│ ").split() for line in run.stdout.splitlines()], run.stdout + run.stderr
