"""The monitor of a user without privilege, in a real queue: the kernel's table is closed, the socket is asked."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import orjson
import pytest

from raftmon.setup.process import sandbox
from tests.support.machine import skip_without_kernel_path

ROOT = Path(__file__).parents[2]
NOBODY = 65_534


def as_nobody(*command):
    """Run a command without privilege; where this user is root, as another."""
    prefix = []
    if os.geteuid() == 0:
        prefix = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--bounding-set=-all"]
    return as_this_user(*prefix, *command)


def as_this_user(*command):
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)


@pytest.fixture
def folder():
    """A folder that this other user may write: pytest's own are closed to it."""
    path = Path(tempfile.mkdtemp(prefix="raftmon-rootless-"))
    try:
        if os.geteuid() == 0:
            os.chown(path, NOBODY, NOBODY)
        yield path
    finally:
        shutil.rmtree(path)


@pytest.mark.sandbox
@pytest.mark.skipif(sandbox.inside(), reason="makes a sandbox of its own")
def test_without_privilege_lost_packets_are_counted_by_the_socket_they_found_no_room_in(folder):
    if as_nobody(sys.executable, "-S", "-c", f"open({__file__!r})").returncode:
        pytest.skip("another user may not read this checkout")
    command = sandbox.sandboxed([sys.executable, "-m", "tests.monitor.rootless_queue", str(folder)])
    done = as_nobody(*command)
    assert done.returncode == 0, done.stderr
    found = orjson.loads(done.stdout.splitlines()[-1])
    quiet, overrun = found["quiet"], found["overrun"]
    for counters in (quiet, overrun):
        assert counters["drop_source"] == "socket"
        assert counters["queue_kernel_dropped"] is None
    assert quiet["packets"] > 0
    assert (quiet["queue_user_dropped"], quiet["queue_id_gaps"], quiet["disturbed"]) == (0, 0, [])
    assert overrun["queue_user_dropped"] > 0
    assert overrun["links"]["n1->n2"] + overrun["queue_user_dropped"] == overrun["sent"]
    assert overrun["queue_id_gaps"] == overrun["queue_user_dropped"]
    assert any("queue was full" in reason and "net.core.rmem_max" in reason for reason in overrun["disturbed"])


@pytest.mark.sandbox
@pytest.mark.skipif(sandbox.inside(), reason="makes a sandbox of its own")
@pytest.mark.parametrize(
    ("run", "mode"), [(as_this_user, "presented"), (as_nobody, "presented"), (as_this_user, "transparent")]
)
def test_delays_take_whole_segments_and_keep_their_order_while_other_rules_come_and_go(folder, run, mode):
    skip_without_kernel_path()
    if run(sys.executable, "-S", "-c", f"open({__file__!r})").returncode:
        pytest.skip("another user may not read this checkout")

    done = run(*sandbox.sandboxed([sys.executable, "-m", "tests.monitor.changing_rules", str(folder), mode]))

    assert done.returncode == 0, done.stderr
    seen = orjson.loads(done.stdout.splitlines()[-1])
    assert seen["whole_links"] == ["c1->n2", "n1->n2", "n2->c1", "n2->n1"]
    assert (seen["retransmitted"], seen["out_of_order"], seen["wrong_checksums"]) == (0, 0, 0)
    counters = seen["counters"]
    assert (counters["rules"]["whole"]["hits"], counters["queue_id_gaps"], counters["inject_failed"]) == (0, 0, 0)
    assert counters["tcp_congestion_control"] in Path("/proc/sys/net/ipv4/tcp_available_congestion_control").read_text()
