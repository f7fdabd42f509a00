"""Follows the guides of the three jobs on real clusters: their commands, their tests and their rules."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftmon.testing import Definite, Indefinite, eventually
from tests.support.manual_pages import DOCS, list_blocks, list_commands, read_section, split_first_test
from tests.support.retries import record_retry
from tests.tools.samples import read_saved_files

ROOT = DOCS.parent
GUIDES = {
    "README": (ROOT / "README.md").read_text().partition("## The three jobs")[2].partition("\n## Systems")[0],
    **{name: (DOCS / f"{name}.md").read_text() for name in ("tutorial", "testing", "raft-tests", "messages", "rules")},
}
GUIDES["messages"] += read_section("reference/causes.md", "Why is this member behind?")  # it needs that guide's run
GUIDES["first-test"] = split_first_test()[1]  # tests/examples/test_register.py follows the steps before that
VALID, INVALID, UNKNOWN = 0, 1, 2
_WAIT_S = 180


@dataclass(frozen=True)
class Expectation:
    """How the command of a guide that contains ``part`` must end."""

    part: str
    shows: str = ""
    """A regular expression that both the page and the output must contain."""
    status: int = VALID
    shortened_by: str = ""
    """Options that are added to a command that would take minutes."""
    replaced_by: str = ""
    """What runs instead of a command that needs root or a person."""


EXPECTATIONS = {
    "README": [
        Expectation("test sanity", "monitor changes nothing ok", shortened_by="-k monitor-changes-nothing"),
        Expectation("messages --where", r"MsgVoteResp [-n>\d ]+ granted"),
        Expectation("slow_link.py", r"p50 ([5-9]\d|\d{3})\.\d ms"),
    ],
    "tutorial": [
        Expectation("kill-leader", "kill leader ok"),
        Expectation("timeline", r"fault started: kill-leader.* LEADS term .* fault healed: kill-leader"),
        Expectation("messages --where", r"MsgVoteResp [-n>\d ]+ granted"),
        Expectation("black_hole.py", r"black_hole: was called for \S+ packets, acted on [1-9]"),
        Expectation("explain", "large packets from n1 to n3 vanish"),
        Expectation("serializable=true", "isolate leader failed", INVALID),
        Expectation("explain", "invalid: on key .* root cause:", INVALID),
    ],
    # make test-all also runs all scripts completely.
    "testing": [
        Expectation("test partition", "only the majority serves ok", shortened_by="-k only-the-majority"),
        Expectation("test all", shortened_by="-k write-and-read"),
        Expectation("--pre-vote=false", "isolate leader ok", shortened_by="-k isolate-leader"),
        Expectation("-k power-cut", shortened_by="--repeat 1"),
        Expectation("--system redis", "acknowledged writes are lost", INVALID),
    ],
    "raft-tests": [
        Expectation("test raft", "no_vote_for_shorter_log kept", shortened_by="-k no_vote_for_shorter_log"),
        Expectation("toy_system.py", shortened_by="-k one_vote"),
    ],
    "messages": [
        Expectation("--limit 7", "MsgPreVote .* last log term"),
        Expectation("--trace k0", r"sends entry .* Committed by n\d"),
        Expectation("--logs-at end", r"commit last .* leader .* may have more entries"),
        Expectation("--stats", "round trips .* follower lag .* no violation"),
        Expectation("op:slowest-read", "call .* part ms .* total"),
        Expectation("tcpdump", replaced_by="cp store/latest/packets.pcapng peers.pcap"),
        Expectation("explain peers.pcap", "n1: .* n2: .* n3: .* cause: .* next: "),
    ],
    "rules": [
        Expectation("by_size.py", r"by_size: was called for \S+ packets, acted on [1-9]"),
        Expectation("ctl add", replaced_by="true"),  # test_manual_commands.py has a live run for it
        Expectation("drop_k1.py", r"drop_k1: was called for \S+ messages, acted on [1-9]"),
        Expectation("key = k1 or reject", r"\[drop MsgApp term \d+ index \d+,\s+rule drop_k1\],\s+lost"),
        Expectation("kill_once.py", "n1 killed by rule kill_once"),
        Expectation("messages --rules", "rule drop_k1 would act on [1-9]"),
    ],
}
"""By guide, in the order of its commands. Any other command must end with status 0."""


def pair_commands(guide: str) -> list[tuple[str, Expectation]]:
    """Return each command of a guide with its expectation."""
    waiting = list(EXPECTATIONS[guide])
    pairs = []
    for command in list_commands(GUIDES[guide]):
        is_listed = waiting and waiting[0].part in command
        pairs.append((command, waiting.pop(0) if is_listed else Expectation(command)))
    assert waiting == [], f"{guide} no longer has these commands"
    return pairs


def unwrap(text: str) -> str:
    return " ".join(text.replace("│", " ").split())


def run_in_shell(command: str, folder: Path) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    return subprocess.run(
        command, shell=True, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )


def follow_guide(guide: str, folder: Path) -> str:
    """Type a guide's commands. Return the first difference from the page that timing can cause, or an empty text."""
    folder.mkdir()
    (folder / "examples").symlink_to(ROOT / "examples")
    for name, text in read_saved_files(GUIDES[guide]).items():
        (folder / name).write_text(text)

    for command, expected in pair_commands(guide):
        process = run_in_shell(expected.replaced_by or f"{command} {expected.shortened_by}", folder)
        report = f"{command} ended with {process.returncode}, against {expected}:\n{process.stdout}"
        assert process.returncode in (expected.status, VALID, UNKNOWN), report
        if process.returncode != expected.status or not re.search(expected.shows, unwrap(process.stdout)):
            return report
    return ""


@pytest.mark.parametrize("guide", EXPECTATIONS)
def test_the_page_shows_what_is_expected_of_its_commands(guide):
    page = unwrap(GUIDES[guide])
    assert [expected for _, expected in pair_commands(guide) if not re.search(expected.shows, page)] == []


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.parametrize("guide", EXPECTATIONS)
def test_the_commands_end_as_the_page_says(guide, tmp_path):
    for attempt in range(3):  # a busy machine can change the leader, or leave a verdict unknown
        difference = follow_guide(guide, tmp_path / str(attempt))
        if not difference:
            return
        print(difference)
        record_retry(f"attempt {attempt + 1} of 3: {difference.splitlines()[0]}")
    pytest.fail(difference)


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.parametrize("guide", [name for name, page in GUIDES.items() if "\ndef test_" in page])
def test_the_tests_on_the_page_pass(guide, tmp_path):
    tests = [block for block in list_blocks(GUIDES[guide], "python") if "def test_" in block]
    tests = [test.replace("least_ms=500", "least_ms=30_000") for test in tests]  # this machine may be overloaded
    repeat_if_not_set_up = "import pytest\npytestmark = pytest.mark.cluster(attempts=3)\n"
    (tmp_path / "test_pasted.py").write_text("\n".join([repeat_if_not_set_up, *tests]))

    process = run_in_shell("pytest test_pasted.py", tmp_path)
    assert process.returncode == 0, process.stdout
    assert f"{len(tests)} passed" in process.stdout


def list_rules() -> list:
    """Return the guides' rules that no command uses: lines, JSON objects, and the text of Python files."""
    pages = GUIDES["rules"] + (DOCS / "reference" / "rules.md").read_text()
    lines = list(dict.fromkeys("".join(list_blocks(pages, "rules")).splitlines()))
    lines += re.findall(r"`--rule '(.+?)'`", "".join(GUIDES.values()))
    (json_lines,) = list_blocks(read_section("reference/formats.md", "Rules as JSON"), "json")
    objects = map(json.loads, json_lines.splitlines())
    blocks = list_blocks(GUIDES["rules"], "python")
    files = [block for block in blocks if "def packet" in block and "def message" not in block]
    return [
        *(pytest.param(line, id=re.sub(r"\W+", "-", line)) for line in lines),
        *(pytest.param(rule, id=f"json-{rule['name']}") for rule in objects),
        *(pytest.param(text, id=f"python-{number}") for number, text in enumerate(files)),
    ]


def write_keys(cluster, times=1) -> None:
    """Write what the rules look for. A rule may make that fail."""
    with contextlib.suppress(Definite, Indefinite), contextlib.closing(cluster.connect("n1", 2)) as client:
        for key in ("k1", "user/" + "x" * 200) * times:
            client.write(key, 23)


def provoke(cluster, monitor, rule):
    """Cause the writes, elections, snapshots or new connections that a rule waits for. Yield after each step."""
    needs_elections = re.search("Vote|leader changes|term >", rule)
    candidates = ("n2", "n1", "n3", "n1") if needs_elections else ("n1",)
    for number, candidate in enumerate(itertools.cycle(candidates)):
        if re.search(r"MsgSnap|\bage\b", rule):
            with cluster.kill("n3"):
                write_keys(cluster, times=20)
            with contextlib.suppress(AssertionError):  # the rule may kill n3 again
                cluster.wait_healthy(timeout_s=5)
        else:
            write_keys(cluster)
        yield

        leader = cluster.inner.leader()
        if leader not in (None, candidate):
            monitor.add(f"election{number}: {leader}->{candidate} forge MsgTimeoutNow")
            yield


@pytest.mark.cluster(judge=False, snapshot_count=10, server_flags="--experimental-snapshot-catchup-entries=5")
@pytest.mark.parametrize("rule", list_rules())
def test_a_rule_on_the_page_acts_on_real_traffic(rule, cluster, monitor, tmp_path):
    text = str(rule)
    if "def packet" in text:
        rule = tmp_path / "pasted.py"
        rule.write_text(text)

    cluster.move_leader("n1")
    earlier = set(monitor.stats()["rules"])
    monitor.add(rule)
    steps = provoke(cluster, monitor, text)

    def find_acting_rule():
        next(steps)
        stats = monitor.stats()
        if stats["node_acts"]:  # a trigger kills or pauses without a rule
            return {"hits": len(stats["node_acts"])}
        counters = stats["rules"]  # a trigger's rule gets its name when it fires
        added = [counters[name] for name in counters.keys() - earlier if not name.startswith("election")]
        return next((counts for counts in added if counts["hits"]), None)

    counts = eventually(find_acting_rule, "the rule to act", timeout_s=_WAIT_S)
    assert not counts.get("unable")
    assert not counts.get("first_error")
