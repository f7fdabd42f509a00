"""A power cut tests a server only if it can reach the server's data."""

import base64
import zlib
from random import Random
from types import SimpleNamespace

import pytest

from raftmon.adapters.hooks import CRASH
from raftmon.driver.run.faults.disks import BriefPowerCut, PowerCut
from raftmon.setup.disks.pages import CutShare
from raftmon.setup.util.marked_values import mark_value
from tests.driver.run.faults.fake_target import FakeTarget

VALUE = mark_value("k1", 5).encode()
OUTPUT = b"\x1b[32mINFO\x1b[0m became the leader\n"
DESCRIBED = SimpleNamespace(here=".", list_own_ports=dict, make_file_checker=dict)


def cut_power(folder, adapter, content, fault_class=PowerCut):
    (folder / "server.pid").write_text("17\n")
    (folder / "wal").mkdir()
    (folder / "wal" / "file").write_bytes(content)
    target = FakeTarget()
    target.adapter = adapter
    target.disk("n2").backing = folder
    fault = fault_class("power-cut", "n2", CutShare())
    fault.start(target, Random(0))
    return fault.receipt(target)


@pytest.mark.parametrize("fault_class", [PowerCut, BriefPowerCut])
@pytest.mark.parametrize(
    ("content", "is_reached"),
    [
        (b"", False),
        (OUTPUT, False),
        (VALUE, True),
        (OUTPUT * 50_000 + VALUE, True),
        (base64.b64encode(VALUE), True),
        (b"\0\0\0\1" + zlib.compress(VALUE), True),
    ],
    ids=["empty", "output", "text", "long", "base64", "compressed"],
)
def test_the_folder_of_a_described_server_must_have_a_written_value(tmp_path, fault_class, content, is_reached):
    receipt = cut_power(tmp_path, DESCRIBED, content, fault_class)
    assert receipt.verdict == ("confirmed" if is_reached else "inconclusive")
    assert receipt.met_nothing is not is_reached


@pytest.mark.parametrize(("content", "verdict"), [(b"", "inconclusive"), (b'{"k1": 5}', "confirmed")])
def test_the_folder_of_another_server_must_have_more_than_a_pid(tmp_path, content, verdict):
    assert cut_power(tmp_path, SimpleNamespace(), content).verdict == verdict


def test_a_server_that_promises_to_survive_no_power_cut_needs_no_data(tmp_path):
    assert cut_power(tmp_path, SimpleNamespace(survives=(CRASH,)), b"").verdict == "confirmed"
