import json
import struct

import pytest

from raftmon.driver.cli import main
from raftmon.monitor.packets.capture_reader import read_capture


@pytest.fixture
def explain_json(capsys):
    def run(*arguments):
        assert main(["explain", *map(str, arguments), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    return run


@pytest.fixture
def copy_capture(tmp_path):
    """Copy a capture, and replace each packet by the list of IP packets that a function returns."""

    def run(path, change, name="changed.pcap"):
        records = [struct.pack("<IHHiIII", 0xA1B23C4D, 2, 4, 0, 0, 1 << 18, 101)]
        for packet in read_capture(path):
            for data in change(packet):
                records.append(struct.pack("<4I", *divmod(packet.time_ns, 10**9), len(data), len(data)) + data)
        (tmp_path / name).write_bytes(b"".join(records))
        return tmp_path / name

    return run
