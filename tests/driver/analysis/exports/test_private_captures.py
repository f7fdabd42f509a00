"""The pages and exports of a capture have keys and values only with ``--private-data``.

``tests/driver/cli/test_attached_results.py`` tests those of an attached monitor.
"""

import base64
import re
import zlib
from pathlib import Path

import pytest

from raftmon.driver.cli import main

pytestmark = pytest.mark.slow

TESTS = Path(__file__).parents[3]
OF_PEERS = TESTS / "monitor/raft/cuts/data/etcd.pcapng.zst"
OF_CLIENTS = TESTS / "driver/tools/captures/data/cases/controls/redis-lost-key.pcap"


def read_page(path):
    """Return a page's text, followed by its compressed data."""
    page = path.read_bytes()
    packed = re.findall(rb"[A-Za-z0-9+/=]{300,}", page)
    return b"".join([page, *(zlib.decompress(base64.b64decode(each), zlib.MAX_WBITS | 32) for each in packed)]).decode()


@pytest.mark.parametrize("is_decoded", [False, True])
def test_the_report_has_the_operations_without_their_keys_and_values(tmp_path, capsys, is_decoded):
    source = str(OF_PEERS)
    if is_decoded:
        source = str(tmp_path / "messages.sqlite")
        assert main(["decode", str(OF_PEERS), "-o", source]) == 0
    assert main(["explain", source, f"--html={tmp_path / 'shared.html'}"]) == 0
    assert main(["explain", source, f"--html={tmp_path / 'whole.html'}", "--private-data"]) == 0

    shared = read_page(tmp_path / "shared.html")
    assert "put k4" in read_page(tmp_path / "whole.html")
    assert not re.search(r"(put|range) k\d", shared)
    assert "put (left out)" in shared
    assert "--private-data includes them" in shared

    capsys.readouterr()
    assert main(["messages", source, "--where", "key = k4", "-v"]) == 0
    assert "k4" in capsys.readouterr().out


def test_exported_packets_have_no_contents(tmp_path):
    assert main(["export", str(OF_PEERS), f"--pcapng={tmp_path / 'shared'}"]) == 0
    assert main(["export", str(OF_PEERS), f"--pcapng={tmp_path / 'whole'}", "--private-data"]) == 0
    key = b"\n\x02k4"  # as protobuf writes it
    assert key in (tmp_path / "whole").read_bytes()
    assert key not in (tmp_path / "shared").read_bytes()
    assert b"MsgApp " in (tmp_path / "shared").read_bytes()


def test_the_drawn_history_has_numbers_for_keys_and_values(tmp_path, capsys):
    assert main(["check", str(OF_CLIENTS), "--closed", f"--html={tmp_path / 'shared.html'}"]) == 1
    assert "on key 'paid'" in capsys.readouterr().out
    assert main(["check", str(OF_CLIENTS), "--closed", f"--html={tmp_path / 'whole.html'}", "--private-data"]) == 1

    shared = read_page(tmp_path / "shared.html")
    assert "write paid yes" in read_page(tmp_path / "whole.html")
    assert not re.search(r"paid|k1 yes|'yes'|&#39;yes", shared)
    assert "write k1 v1" in shared
    assert "register: invalid" in shared
