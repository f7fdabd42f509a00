"""The monitor says when it limits the cluster, and which rule costs the time. All times are simulated."""

import time

import pytest
from msgspec import to_builtins

from raftmon.driver.analysis.results.rule_outcomes import describe_idle_rules
from raftmon.driver.testing.reporting.run_warnings import RunWarnings
from raftmon.monitor.fidelity import Spoils, describe_starvation, find_disturbances
from raftmon.monitor.queue.load import LoadMeter, ThreadTimes
from raftmon.monitor.rules.actions.kinds import Call, MessageCall
from raftmon.monitor.rules.conditions import ALWAYS
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.language import parse_rule
from raftmon.monitor.rules.rule import Rule, RuleSet
from raftmon.setup.topology import Link, Topology
from tests.monitor.queue.bench import PEER, Packet
from tests.monitor.queue.simulated_loop import MS, SimulatedLoop
from tests.support.counters import make_counters

SECOND = 1000 * MS
BUSY_LINK, QUIET_LINK = Link("n1", "n2"), Link("n2", "n3")
SLOW = Rule("slow", ALWAYS, Call(lambda _view: time.sleep(0.001)))
READER = Rule("reader", ALWAYS, MessageCall(lambda _view: None))


def load(*rules):
    engine = RuleEngine([BUSY_LINK, QUIET_LINK], "seed", 0)
    engine.load(RuleSet().with_rules(parse_rule(rule) if isinstance(rule, str) else rule for rule in rules), 0)
    return engine


def measure(*rules, seconds=3, cpu=0.0, handling=None, starved=0.0, code=0.0, wait_ms=1):
    """Return the counters of a loop that spent these shares of each second."""
    engine = load(*rules)
    now_ns = 0
    meter = LoadMeter(
        engine,
        enqueue=lambda marker: meter.receive_marker(marker, now_ns + wait_ms * MS),
        clock_ns=lambda: now_ns,
        read_times=lambda: ThreadTimes(int(cpu * now_ns), int(starved * now_ns)),
    )
    for now_ns in range(0, seconds * SECOND + 1, 100 * MS):
        meter.send_marker()
        if code:
            engine.tallies["slow"].code_ns = int(code * now_ns)
            engine.tallies["slow"].packets = int(code * now_ns) // (2 * MS)
        if now_ns % SECOND == 0:
            meter.end_period(int((handling or cpu) * now_ns), {BUSY_LINK: now_ns // MS, QUIET_LINK: now_ns // SECOND})
    return {"finished": True, "load": to_builtins(meter.summarize()), "rules": engine.stats(), "rule_owners": {}}


def describe(counters):
    (disturbance,) = find_disturbances(make_counters(counters))
    assert disturbance.spoils is Spoils.TIMES
    return disturbance.sentence


@pytest.mark.parametrize(
    "shares",
    [
        pytest.param({"cpu": 0.5}, id="spare time"),
        pytest.param({"cpu": 1, "wait_ms": 300, "seconds": 1}, id="a burst"),
        pytest.param({"cpu": 0.8, "handling": 0.01}, id="copies"),
        pytest.param({"cpu": 0.2, "handling": 0.8, "starved": 0.6, "wait_ms": 8}, id="a shared machine"),
    ],
)
def test_an_ordinary_load_is_no_disturbance(shares):
    assert find_disturbances(make_counters(measure("loss 1%", **shares))) == []


@pytest.mark.parametrize(
    ("busy_seconds", "period_s"),
    [
        ({5, 55}, None),
        ({5, 6, 55}, (4, 6)),
        ({5, 7, 9}, (4, 9)),
        ({5, 6, 30, 31, 32, 54, 55}, (29, 32)),
    ],
)
def test_the_bottleneck_is_the_longest_series_of_busy_seconds(busy_seconds, period_s):
    second = busy_ns = 0
    meter = LoadMeter(load("loss 1%"), lambda _marker: None, lambda: second * SECOND, lambda: ThreadTimes(busy_ns, 0))
    for second in range(60):
        busy_ns += SECOND if second in busy_seconds else 0
        meter.end_period(busy_ns, {BUSY_LINK: second})

    bottleneck = meter.summarize().bottleneck
    assert (bottleneck and (bottleneck.first_ns / SECOND, bottleneck.last_ns / SECOND)) == period_s


def test_code_that_sleeps_is_named_with_its_time():
    sentence = describe(measure("loss 1%", READER, SLOW, cpu=0.05, handling=0.95, code=0.9))
    assert "for 3 s: it was 95% busy" in sentence
    assert "because rule slow takes 2 ms per call. To avoid that, make its code faster" in sentence


@pytest.mark.parametrize(
    ("rules", "cause"),
    [
        (["loss 1%", "MsgVote drop", "MsgApp key = absent drop"], "rule r3 needs whole messages"),
        (["loss 1%", READER], "rule reader needs whole messages"),
        (["n2->n3 MsgApp key = absent drop", "n1->n2 loss 1%"], "rule r2 needs each packet of its links"),
        (["loss 1%", "payload ~ /a.*b/ drop"], "rule r2 searches each payload"),
    ],
)
def test_only_the_costly_rule_is_named(rules, cause):
    assert f"because {cause}. To avoid that" in describe(measure(*rules, cpu=0.8))


def test_long_waits_count_although_the_loop_has_pauses():
    assert "waited 200.0 ms" in describe(measure("loss 1%", cpu=0.4, wait_ms=200))


def test_a_loop_without_a_cpu_blames_the_machine():
    assert "run less on this machine" in describe(measure("loss 1%", cpu=0.1, starved=0.8, wait_ms=50))


@pytest.mark.parametrize(
    ("cpu", "absorbed", "words"),
    [
        (0.02, 0, "so it had no effect"),
        (0.02, 9, "may have delayed messages"),
        (0.4, 0, "may have slowed the cluster: the monitor was up to 40% busy"),
        (0.8, 0, "evaluating it slowed the cluster"),
    ],
)
def test_no_effect_is_said_only_of_a_rule_that_cost_nothing(cpu, absorbed, words):
    counters = measure("MsgApp key = absent drop", cpu=cpu) | {"absorbed": absorbed, "message_rules": ["r1"]}
    assert words in describe_idle_rules(make_counters(counters))["r1"]


def test_a_rule_for_which_segments_waited_may_have_had_an_effect():
    counters = measure("MsgApp value = absent drop", cpu=0.02) | {"messages": {"gathered": 7}, "message_rules": ["r1"]}
    assert "may have delayed messages" in describe_idle_rules(make_counters(counters))["r1"]


def test_a_test_is_warned_of_an_idle_rule_once_although_the_load_changes():
    warnings = RunWarnings()
    warnings.check_rules(make_counters(measure("loss 1%", cpu=0.02)), (), is_final=True)
    at_end = measure("loss 1%", cpu=0.4)
    warnings.check_rules(make_counters(at_end), (), is_final=True)
    warnings.add_missing(describe_idle_rules(make_counters(at_end)).values())
    assert len(warnings.take()) == 1


@pytest.mark.parametrize(("packets", "is_advised"), [(0, True), (9, False)])
def test_cluster_on_is_advised_for_an_idle_rule_only_if_its_client_had_no_packets(packets, is_advised):
    line = 'n1->c1 rewrite "absent" to "other!"'
    warnings = RunWarnings()
    warnings.watch_rule("r1", line)
    warnings.check_rules(make_counters(measure(line) | {"links": {"n1->c1": packets}}), Topology.star(1), is_final=True)
    assert ["cluster.on" in notice.advice for notice in warnings.take()] == [is_advised]


def test_the_time_of_code_is_counted_for_its_rule():
    engine = load(SLOW)
    engine.chain(0)(PEER, 0)
    assert engine.tallies["slow"].code_ns >= MS


def test_a_marker_waits_as_long_as_the_packet_before_it_and_is_no_packet():
    simulation = SimulatedLoop()
    simulation.engine.load(RuleSet((Rule("slow", ALWAYS, Call(lambda _view: simulation.spend(2))),)), 0)
    simulation.handler.refresh()
    queued = simulation.queue.packets
    meter = LoadMeter(simulation.engine, lambda data: queued.append(Packet(data, 0)), lambda: simulation.now_ns)
    simulation.loop.on_traffic = meter.send_marker
    simulation.handler.on_marker = meter.receive_marker
    for _ in range(51):
        simulation.arrive(10)

    simulation.run(stop_ms=300)

    assert meter.summarize().wait_ms.max == 100
    assert (simulation.counters.packets, simulation.counters.malformed) == (51, 0)


@pytest.mark.parametrize(
    ("shares", "wait_s", "is_starved"),
    [
        pytest.param({"cpu": 0.1, "starved": 0.8, "wait_ms": 200}, (1, 5), True, id="no CPU"),
        pytest.param({"cpu": 0.1, "handling": 0.9, "wait_ms": 200}, (1, 5), True, id="a quota"),
        pytest.param({"cpu": 0.1, "starved": 0.8, "wait_ms": 200}, (2, 30), False, id="before the wait"),
        pytest.param({"cpu": 0.2, "starved": 0.6, "wait_ms": 8}, (1, 5), False, id="a shared machine"),
        pytest.param({"cpu": 0.9, "wait_ms": 200}, (1, 5), False, id="a server that floods"),
        pytest.param({"cpu": 0.05, "handling": 0.95, "code": 0.9, "wait_ms": 200}, (1, 5), False, id="a slow rule"),
    ],
)
def test_a_monitor_is_starved_only_while_packets_wait_and_it_does_not_work(shares, wait_s, is_starved):
    began_s, ended_s = wait_s
    assert (
        bool(describe_starvation(make_counters(measure(SLOW, **shares)), began_s * SECOND, ended_s * SECOND))
        == is_starved
    )
