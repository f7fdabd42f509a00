"""The advice for every cause is safe, and the first line says how things stand."""

import re
import time

import pytest

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Citation
from raftmon.driver.analysis.health.explanation.candidates import CAUSES
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.reading import read_clusters
from raftmon.driver.analysis.health.words.findings import write_finding
from raftmon.driver.analysis.messages.formatting import format_operation
from raftmon.driver.cli import main
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.message import text_of
from raftmon.monitor.recorder.message_sink import decode_capture
from tests.driver.analysis.health.look_alikes import INDISTINGUISHABLE
from tests.driver.analysis.health.test_incidents import incident

READ_ONLY = re.compile(
    r"etcdctl (member list|alarm list|endpoint (status|hashkv --cluster))|iptables -S|nft list ruleset|date -u"
    r"|ip -s link|tc -s qdisc|-i any|or icmp or icmp6"
    r"|(ss -ltn|ss -ti|ping|mtr --report|iostat|getent hosts|ip route get|ip neighbour show|raftmon messages"
    r"|openssl s_client|openssl x509 -noout)( [^;&>]*)?"
)
LOOKS = ("Check", "Then check", "Compare", "Read", "Search", "Look", "List", "Run `", "Capture", "Find out")
EXPLAINS = ("If ", "The ", "They ", "hashicorp/raft ")
CHANGES = re.compile(
    r"\b(remove|delete|empty|wipe|stop|restart|replace|upgrade|disarm|defrag|compact|update)\b", re.IGNORECASE
)
HOSTILE = "x;id"


@pytest.fixture(scope="module")
def traffic(tmp_path_factory):
    database = tmp_path_factory.mktemp("words") / "messages.sqlite"
    decode_capture(incident("quorum-lost"), database, {})
    return read_clusters(Recording(database=database, capture=incident("quorum-lost")))[0]


def list_hazards(advice):
    """Return the parts of an advice that may change a cluster, or run a name as a command."""
    check, _, repair = advice.partition(" The remedy is to ")
    commands = [part for code in re.findall("`(.*?)`", check) for part in code.split(" | ")]
    hazards = [each for each in commands if not READ_ONLY.fullmatch(re.sub("'[^']*'", "WORD", each))]
    hazards += [sentence for sentence in check.split(". ") if not sentence.startswith(LOOKS + EXPLAINS)]
    if repair and not re.fullmatch(r"[^`]*\. Back up [^`]* first, and follow https://etcd\.io/docs/\S+", repair):
        hazards.append(repair)
    return hazards + CHANGES.findall(check)


@pytest.mark.parametrize("cause", [cause for cause in Cause if cause is not Cause.SLOW_MONITOR])  # it has no sign
def test_the_advice_changes_nothing_and_a_repair_begins_with_a_backup(cause, traffic):
    signs = [sign for sign, causes in CAUSES.items() if cause in causes] or [Sign.STALLS]  # a leader's disk has none
    for sign in signs:
        symptom = Observation(sign, traffic.period, Citation(1), link=(HOSTILE, HOSTILE), stated=HOSTILE, action="drop")
        trouble = Explanation(causes=(cause,), members=(HOSTILE,), period=traffic.period, observation=symptom)
        assert list_hazards(write_finding(traffic, trouble).advice) == [], sign


@pytest.mark.parametrize(
    "advice",
    [
        "Run `etcdctl member add NAME`.",
        "Check it, and start it with an empty data directory.",
        "Move the leadership.",
        "Check it. The remedy is to add it again.",
        f"Run `ping {HOSTILE}`.",
    ],
)
def test_harmful_advice_is_recognized(advice):
    assert list_hazards(advice)


def test_a_sign_names_no_cause_and_has_only_causes_that_look_alike():
    guesses = re.compile(r"probably|firewall|frozen|is down|is slow|cut off|too narrow")
    assert [sign for sign in Sign if guesses.search(sign.value)] == []
    assert all({first, other} in INDISTINGUISHABLE for first, *others in CAUSES.values() for other in others)


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("ok-rolling-upgrade", "(restarted, one after the other). It is over."),
        ("proxy-dead", "10.9.0.13 (dead). It lasts to the end."),
        ("corrupt-after-outage", "10.9.0.13 (dead or refuses connections). It may not be over"),
        ("renewed-only-one-on-member", "10.9.0.13 follows no leader; the others may have one."),
        ("long-defrag-plain", "run `etcdctl endpoint health --cluster`."),
        ("uplink-full-on-follower", "the link between 10.9.0.11 and 10.9.0.12 (slow link)"),
    ],
)
def test_the_first_line_says_what_is_in_trouble_and_whether_that_is_over(name, words, explain_json):
    assert words in explain_json(incident(name))["headline"]


def test_a_capture_has_the_time_of_day_and_its_timeline_the_leaders_under_tls(explain_json, capsys):
    (finding,) = explain_json(incident("leader-disk-hangs"))["findings"]
    start = time.strftime("%F %T", time.gmtime(finding["start_ns"] // 10**9))
    assert finding["time_of_day"].startswith(start)

    main(["timeline", str(incident("leader-disk-hangs"))])
    assert re.search(f"10.9.0.11 leads.*{start}.*10.9.0.12 leads", capsys.readouterr().out, re.DOTALL)


@pytest.mark.parametrize(("value", "shown"), [(b"a: 1\nb", r"a: 1\nb"), (b"a\n\0", "0x610a00"), (b"0x41", "0x41")])
def test_a_value_with_line_breaks_is_shown_as_text(value, shown):
    assert format_operation({"op": "put", "key": "k", "value": text_of(value), "detail": ""}) == f"put k = {shown}"
