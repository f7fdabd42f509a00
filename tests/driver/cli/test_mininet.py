"""``raftmon monitor --system etcd`` on a router and on a switch of Mininet. Skipped where Mininet is missing.

``RAFTMON_MININET`` may name a folder with Debian's package unpacked (``dpkg -x mininet_*.deb FOLDER``).
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.adapters.registry import with_server

pytestmark = [pytest.mark.net, pytest.mark.servers]
SCRIPT = Path(__file__).with_name("mininet_cluster.py")
SETTING = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")


def environment() -> dict[str, str]:
    """Where the system's Python finds Mininet; skips the test where it does not."""
    found = dict(os.environ)
    if unpacked := found.get("RAFTMON_MININET"):
        found["PYTHONPATH"] = f"{unpacked}/usr/lib/python3/dist-packages"
        found["PATH"] = f"{unpacked}/usr/bin:{found['PATH']}"
    found["PATH"] += ":/usr/sbin:/sbin"
    asked = ["/usr/bin/python3", "-c", "import mininet.net"]
    if subprocess.run(asked, env=found, capture_output=True, check=False).returncode:
        pytest.skip("Mininet is not installed (Debian's package mininet, or RAFTMON_MININET)")
    return found


@pytest.mark.parametrize("middle", ["router", "switch"])
def test_messages_are_decoded_and_delayed_in_the_middle_of_mininet(middle: str, tmp_path: Path) -> None:
    env = environment()
    if middle == "switch" and not SETTING.exists():
        pytest.skip("iptables does not see a bridge's packets here: the module br_netfilter is not loaded")
    server = str(with_server("etcd", None, {})["server"])
    command = ["/usr/bin/python3", str(SCRIPT), middle, sys.executable, server, str(tmp_path)]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=90, check=False)
    log = tmp_path / "monitor.log"
    assert done.returncode == 0, done.stderr + (log.read_text() if log.exists() else "")
    said = json.loads(done.stdout.splitlines()[-1])
    assert len(said.pop("links")) >= 2
    assert said == {"failed": 0, "lost": 0, "chains": 0}
