"""On a real cluster: the names of rules and faults decide nothing, and the same effect has the same record."""

import json
import re

import pytest

from raftmon.driver.analysis.report.timeline import build_story
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, list_runs
from raftmon.setup.util.eventlog import open_event_log
from raftmon.setup.util.events import PacketsFlushed
from tests.driver.analysis.report.test_web import in_node
from tests.driver.testing.test_plugin import run_pytest
from tests.support.command_line import raftmon
from tests.support.results import read_results

pytestmark = [pytest.mark.servers, pytest.mark.sandbox, pytest.mark.xdist_group("names_and_periods")]

RAISES = "def packet(view):\n    return view.no_such_field\n"
CUTS_ALL = "n1<->n2 or n1<->n3 or n2<->n3 drop @1s..900s"
ISOLATES_N1 = """
from raftmon.faults import Effect

class Isolate:
    def __init__(self, name):
        self.name = name
    def available(self, target):
        return None
    def start(self, target, random):
        target.add_rules("mine", ["n1<->* drop"])
        return Effect("isolated n1", ("n1",))
    def stop(self, target):
        target.remove_rules("mine")
"""


def run(store, *options, duration_s=2, **how):
    """Return the finished process and the folder of a short run."""
    done = raftmon("run", "--duration", duration_s, "--rate", 20, "--seed", 14, "--store", store, *options, **how)
    return done, RunFolder((store / "latest").resolve())


@pytest.fixture(scope="module")
def own_run(tmp_path_factory):
    """A run with raftmon's own rules of each kind, and a user's rule that has taken the name of one of them."""
    # n3 dies first, and for longer than an election timeout: whoever led, a peer sends it a packet meanwhile.
    faults = "kill-n3(peers=silence)@0.3s..3.3s,kill-n2(peers=silence)@3.7s..4.2s,halves@4.6s..4.9s"
    options = ("--link-latency", "1ms", "--fault", faults, "--rule", "dead-n3: n1->n2 port 9999 drop")
    done, folder = run(tmp_path_factory.mktemp("own"), *options, duration_s=6)
    assert done.returncode in (0, 2), done.stderr
    return folder


def test_a_fault_keeps_its_rule_apart_from_a_users_rule_of_the_same_name(own_run):
    counters = own_run.read("monitor.json")
    assert counters["rules"]["dead-n3"]["hits"] == 0
    assert counters["rules"]["dead-n3-2"]["hits"] > 0
    assert "dead-n3" not in counters["rule_owners"]
    assert counters["rule_owners"]["dead-n3-2"] == "fault"
    assert "rule dead-n3 matched nothing" in read_results(own_run)["checkers"]["experiment"]["text"]


def judge_with_names(folder, names):
    """Give each name to a rules file that raises, and a variant to an idle rule. Return what the run says of them."""
    folder.mkdir()
    options = ["--rule", f"{names[0]}0: {CUTS_ALL}"]
    for name in names:
        (folder / f"{name}.py").write_text(RAISES)
        options += ["--rules", folder / f"{name}.py", "--rule", f"{name}1: n1->n2 port 9999 drop"]
    done, run_folder = run(folder / "store", "--fault", "none", "-v", *options)

    results = read_results(run_folder)
    summary = done.stdout + done.stderr
    experiment = results["checkers"]["experiment"]
    return {
        "status": done.returncode,
        "verdicts": {checker: row["valid"] for checker, row in results["checkers"].items()},
        "lifted": f"{names[0]}0" in results["lifted_rules"],
        "raised": [f"rule {name} raised" in json.dumps(experiment) for name in names],
        "unmet": [f"rule {name}1 matched nothing" in json.dumps(experiment) for name in names],
        "in the summary": [f"{name}1" in summary for name in names],
    }


def test_a_users_rule_is_judged_alike_under_each_of_raftmons_names(own_run, tmp_path):
    owners = own_run.read("monitor.json")["rule_owners"]
    assert set(owners.values()) == {"fault", "setup"}
    names = sorted({*(name for name in owners if "." not in name), "dead-links", "first-leader", "loss-10"})
    neutral_names = [f"mine-{letter}" for letter, _ in zip("abcdefghijklmnop", names, strict=False)]

    neutral = judge_with_names(tmp_path / "neutral", neutral_names)
    assert neutral["status"] == 2
    assert neutral["lifted"]
    assert all(neutral["unmet"])
    assert any(neutral["raised"])
    assert judge_with_names(tmp_path / "taken", names) == neutral


def test_a_users_fault_does_not_change_the_members_by_its_name(tmp_path):
    (tmp_path / "isolate-member-n1.py").write_text(ISOLATES_N1)
    _, folder = run(tmp_path, "--fault", f"{tmp_path}/isolate-member-n1.py@0.2s..0.4s,member-remove@0.8s..1.2s")
    assert [fault.started.changes_members for fault in Recording(folder).log.faults] == [False, True]


HALT_N2 = """
import time
cluster.kill("n2"); time.sleep(0.3); cluster.restart("n2"); cluster.wait_healthy()
cluster.pause("n2"); time.sleep(0.3); cluster.resume("n2")
cluster.recorded("n1").write("x", 1)
"""


def halt_by_fault(store):
    # The kill may wait 0.7 s for a health check, and n2 must run again before it is paused.
    run(store, "--fault", "kill-n2@0.2s..0.6s,pause-n2@3s..3.3s", duration_s=5)


def halt_by_rule(store):
    rules = ("--rule", "n1->n2 pause n2 300ms @0.2s..", "--rule", "n1->n2 kill n2 @1.5s..")
    run(store, "--fault", "none", "--leader", "n1", *rules, duration_s=4)


def halt_in_test(store):
    body = "".join(f"    {line}\n" for line in HALT_N2.splitlines())
    run_pytest(store.parent, f"def test_halt(cluster):\n{body}    assert False, 'keeps the run'\n")


def halt_in_session(store):
    raftmon("run", "--shell", "--store", store, input=f"{HALT_N2}exit()\n")


@pytest.mark.programs("node")
@pytest.mark.parametrize("halt", [halt_by_fault, halt_by_rule, halt_in_test, halt_in_session])
def test_timeline_and_lane_show_the_same_downtime_and_pause(tmp_path, halt):
    halt(tmp_path / "store")
    (folder,) = list_runs(tmp_path / "store")
    log = open_event_log(folder.events, "monitor")
    for _ in range(5_000):
        log.record(PacketsFlushed(author="test", packets=0))

    timeline = raftmon("timeline", "-v", folder.path).stdout
    times = {what: float(at_s) for at_s, what in re.findall(r"([+-][\d.]+) s +node +n2 (\w+)", timeline)}
    story = build_story(Recording(folder))
    of_lanes = {name: story[name] for name in ("end", "halts", "states", "said")}
    of_lanes["states"] = [state for state in story["states"] if state[1] == "n2"]
    (lane,) = in_node(f"buildLanes({json.dumps(of_lanes)}, ['n2'])", "leaders.js")
    shown = {bar["role"]: [bar["from"], bar["to"]] for bar in lane["stretches"] if bar["to"] > bar["from"]}

    assert shown["down"] == pytest.approx([times["killed"], times["started"]], abs=0.001)
    assert shown["paused"] == pytest.approx([times["paused"], times["resumed"]], abs=0.001)
    assert any("2,000 of the monitor's" in note for note in story["notes"])
