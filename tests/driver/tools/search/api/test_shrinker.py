"""A program with a finding gets short and plain, even if the finding is a race."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from raftmon.driver.testing.server_features.api_findings import Failure, FailureSignature, FindingKind
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep
from raftmon.driver.tools.search.api.shrink_passes import combined, simpler, with_plain_faults
from raftmon.driver.tools.search.api.shrinker import SHORT, ProgramShrinker, merged
from raftmon.driver.tools.search.api.spec_loader import declared_api
from tests.driver.tools.search.api.lossy import LossyApi, LossyCluster, LossyPlayers, Ticks


def test_objects_of_one_play_try_different_programs() -> None:
    put, delete = RequestStep("put", {"key": "a"}), RequestStep("delete", {"key": "a"})
    one = Program((put, FaultStep("restart"), delete), ({"colour": "red"},))
    other = Program((put, put, FaultStep("restart")), ({"colour": "blue"},))
    both = merged([one, other])
    assert both.objects == ({"colour": "red"}, {"colour": "blue"})
    assert both.with_single_object(0, 1) == one
    assert both.with_single_object(1, 1) == other


@pytest.mark.slow
def test_a_program_gets_plainer(tmp_path: Path) -> None:
    arguments = {"key": "c", "size": 10}
    steps = (RequestStep("put", arguments, 5), FaultStep("flap", "leader", 0.3))
    players = LossyPlayers(tmp_path, "forget")
    shrinker = ProgramShrinker(LossyApi(LossyCluster(tmp_path)), Random(1), players.play, 2, Ticks())
    program = Program((*steps, RequestStep("get", {"key": "a"})), ({"colour": "blue"},), settings={"fast": "yes"})
    short = shrinker.shrink(program, FailureSignature(FindingKind.LOST), 400)
    assert (short.objects, short.settings) == (({"colour": "red"},), {})
    assert list(map(str, short.steps)) == ["put key=a size=0", "restart all"]
    assert not list(simpler(LossyApi(LossyCluster(tmp_path)), short))


def test_changes_that_succeed_in_one_run_are_combined_in_the_next() -> None:
    def play(one: Program) -> ProgramResult:
        alone = [one.with_single_object(number, 1) for number in range(len(one.objects))]
        shows = [n for n, its in enumerate(alone) if len(its.steps) == 3 and its.objects[0]["discard"] == "new"]
        return ProgramResult([Failure(FindingKind.LOST, "", number) for number in shows])

    shape = {"replicas": 1, "max_msgs": 5, "max_msgs_per_subject": 10, "discard": "new", "copy": "mirror"}
    publish = RequestStep("publish", {"subject": "a"}, 5)
    shrinker = ProgramShrinker(declared_api("nats"), Random(1), play, 1, Ticks())
    short = shrinker.simplify(Program((publish,) * 3, (shape,)), FailureSignature(FindingKind.LOST), 400)
    assert [name for name, value in short.objects[0].items() if value == shape[name]] == ["discard"]
    assert [step.times for step in short.steps] == [1, 1, 1]
    assert shrinker.plays < 7  # seven changes succeed


def test_of_two_changes_that_conflict_the_first_is_kept() -> None:
    put = {"key": "a", "size": 10}
    program = Program(
        (RequestStep("txn", {"then": [["put", put]]}), FaultStep("flap", during_s=0.1)), settings={"a": 1}
    )
    variants = [
        replace(program, steps=(RequestStep("put", put), program.steps[1])),
        replace(program, steps=(RequestStep("txn", {"then": []}), FaultStep("flap"))),
        replace(program, settings={}),
    ]
    assert combined(program, variants) == Program((RequestStep("put", put), FaultStep("flap")))


def test_the_requests_in_a_transaction_get_plainer_too() -> None:
    api = declared_api("etcd")
    put, plain = ({"key": "a", "size": size, "lease": None, "keeps": ""} for size in (10, 0))
    transaction = RequestStep("txn", {"if": [], "then": [["put", put]], "else": []})
    alone, *others = (one.steps[0] for one in simpler(api, Program((transaction,), ({},))))
    assert alone == RequestStep("put", put)
    assert [one.arguments["then"] for one in others] == [[], [["put", plain]]]


def test_a_finding_that_no_shorter_program_shows_takes_a_quarter_of_the_time(tmp_path: Path) -> None:
    steps = tuple(RequestStep("put", {"key": "a"}) for _ in range(9))
    clock = Ticks()
    shrinker = ProgramShrinker(LossyApi(LossyCluster(tmp_path)), Random(1), lambda _one: ProgramResult(), 1, clock)
    assert shrinker.shrink(Program(steps, ({"colour": "red"},)), FailureSignature(FindingKind.LOST), 400).steps == steps
    assert 100 <= clock() < 110


@pytest.mark.parametrize(("kind", "first"), [(FindingKind.DIFFER, True), (FindingKind.RESPONSE, False)])
def test_reads_are_left_out_first_unless_a_response_is_wrong(tmp_path: Path, kind: FindingKind, first: bool) -> None:
    tried: list[Program] = []

    def play(one: Program) -> ProgramResult:
        tried.append(one)
        return ProgramResult()

    steps = tuple(RequestStep(name, {"key": "a"}) for name in ("get", "put") * 20)
    shrinker = ProgramShrinker(LossyApi(LossyCluster(tmp_path)), Random(1), play, 1, Ticks())
    shrinker.shrink(Program(steps, ({"colour": "red"},)), FailureSignature(kind), 100)
    left = Counter(step.request for one in tried[:10] for step in one.steps if isinstance(step, RequestStep))
    assert (left["get"] < left["put"] / 2) is first


def shrunk(seed: int, rate: float) -> tuple[Program, int]:
    """Shrink 60 steps whose finding needs a grant and a restart, and shows at this rate. Return the runs, too."""
    random, api = Random(seed), declared_api("etcd")
    grant = RequestStep("grant", {"slot": 1, "ttl_s": 2, "negative": True})
    others = [RequestStep("revoke", {"lease": 0})] * 29

    def play(one: Program) -> ProgramResult:
        negative = any(step.arguments.get("negative") for step in one.steps if isinstance(step, RequestStep))
        shows = negative and one.faults and random.random() < rate
        return ProgramResult([Failure(FindingKind.DIFFER, "", 0)] if shows else [])

    shrinker = ProgramShrinker(api, random, play, 1, Ticks())
    program = Program((*others, grant, *others, FaultStep("flap")))
    return shrinker.shrink(program, FailureSignature(FindingKind.DIFFER), 400), shrinker.plays


@pytest.mark.slow
def test_a_race_gets_short() -> None:
    assert sum(len(shrunk(seed, 0.4)[0].steps) <= SHORT for seed in range(20)) >= 18


def test_simpler_faults_that_never_show_a_finding_are_soon_tried_seldom() -> None:
    tried: list[Program] = []

    def play(one: Program) -> ProgramResult:
        tried.append(one)
        shows = len(one.steps) > 50 and FaultStep("restart-rest") in one.faults
        return ProgramResult([Failure(FindingKind.HISTORY, "")] if shows else [])

    program = Program((FaultStep("restart-rest"), *[RequestStep("revoke", {"lease": 0})] * 59))
    ProgramShrinker(declared_api("etcd"), Random(1), play, 1, Ticks()).shrink(
        program, FailureSignature(FindingKind.HISTORY), 400, 70
    )
    assert 0 < sum(FaultStep("restart-all") in one.faults for one in tried[:70]) < 15


def test_a_certain_finding_keeps_only_the_arguments_that_it_needs() -> None:
    program, plays = shrunk(1, 1.0)
    assert list(map(str, program.steps)) == ["grant slot=0 ttl_s=60 negative=True", "restart all"]
    assert plays < 60


def test_a_write_with_a_condition_may_become_a_plain_one() -> None:
    conditional = RequestStep("publish_if", {"subject": "b", "size": 100, "expect": "right"})
    program = Program((conditional, RequestStep("purge", {"subject": None, "keep": 0})))
    plain = [one.steps for one in simpler(declared_api("nats"), program) if "publish " in " ".join(map(str, one.steps))]
    assert plain == [(RequestStep("publish", {"subject": "b", "size": 100, "rollup": False}), program.steps[1])]


def test_a_change_of_another_kind_of_key_may_become_the_plain_write_of_that_kind() -> None:
    arguments = {"stream": "x2", "value": ""}
    program = Program((RequestStep("XADD stream MAXLEN ~ count * f value", {**arguments, "count": 1}),))
    assert (RequestStep("XADD stream * f value", arguments),) in [
        one.steps for one in simpler(declared_api("redis"), program)
    ]


def test_all_nodes_are_only_restarted_if_the_system_survives_that() -> None:
    program = Program((FaultStep("kill"), RequestStep("put"), FaultStep("heal")))
    assert with_plain_faults(declared_api("galera"), program) == program
    assert with_plain_faults(declared_api("etcd"), program).faults == (FaultStep("restart-all"), FaultStep("heal"))
