"""Incidents and findings in recorded packets, also of other systems than etcd."""

import json
import re
from pathlib import Path

import pytest

from raftmon.driver.cli import main
from tests.tools.soak_verdicts.recorded import unpack

pytestmark = pytest.mark.slow
DATA = Path(__file__).parents[1] / "health" / "data"
NODES = [f"--node=n{number}=10.77.{number}.2" for number in (1, 2, 3)]


@pytest.mark.parametrize(
    ("name", "right", "wrong"),
    [
        ("flapping-link", "n2 lost packets", ["MTU black hole", "the whole cluster"]),
        ("nats-rejecting-follower", "n1 catching up", ["n1 sends no Raft message"]),
        ("zookeeper-failover", "5.7 s, starting at .*; the failover from n3 to n2", ["no winner was seen", "4,294,"]),
    ],
)
def test_the_timeline_of_a_capture_assumes_no_default_etcd(name, right, wrong, capsys):
    assert main(["timeline", str(DATA / f"{name}.pcapng.gz"), *NODES]) == 0
    text = capsys.readouterr().out
    assert re.search(right, text)
    assert [each for each in wrong if each in text] == []


def test_the_packets_alone_give_the_incident_that_the_clients_saw(tmp_path, capsys):
    unpack("logged-cut-follower", tmp_path)
    main(["explain", str(tmp_path / "packets.pcapng"), "--json", *NODES])
    (incident,) = json.loads(capsys.readouterr().out)["incidents"]
    assert (incident["node"], incident["of_clients"], incident["ms"]) == ("n3", False, pytest.approx(6800, abs=200))

    (tmp_path / "packets.pcapng").unlink()
    main(["timeline", str(tmp_path)])
    assert "may be wrong, because the packets are missing" in capsys.readouterr().err


def test_equally_slow_disks_are_slow_disks(capsys):
    main(["explain", str(DATA / "equally-slow-disks.pcapng.gz"), "--json", *NODES])
    assert {each["cause"] for each in json.loads(capsys.readouterr().out)["findings"]} == {"slow-disk"}
