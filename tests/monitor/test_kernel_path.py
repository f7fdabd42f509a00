"""A real monitor that leaves links without rules to a real kernel: nothing passes unseen, and rules hold at once."""

import os
import signal
import struct
import subprocess
import time
from pathlib import Path

import pytest

from tests.monitor.live import Live, echo, exchange, postpone_retransmissions, retransmitted, until
from tests.support.machine import is_in_user_namespace, measure_socket_bytes, needs_compiler, skip_without_kernel_path

pytestmark = [pytest.mark.net, pytest.mark.programs("tshark")]

BURST = 200_000  # packets, more than the log's socket holds


both_ways = pytest.mark.parametrize("live", [False, True], ids=["presented", "transparent"], indirect=True)


@pytest.fixture(autouse=True)
def _kernel_path():
    skip_without_kernel_path()
    if measure_socket_bytes(4 << 20) < 4 << 20:
        pytest.skip("needs root, or a net.core.rmem_max of 4 MiB")


@pytest.fixture
def live(tmp_path, request):
    transparent = getattr(request, "param", False)
    if not transparent and is_in_user_namespace():
        pytest.skip("needs the host's root: some kernels let nobody else rewrite addresses with nftables")
    with Live(tmp_path, nodes=3, transparent=transparent, leave_to_kernel=True) as one:
        assert "every packet is queued" not in (tmp_path / "events.jsonl").read_text()
        yield one


def judged(live):
    """How many packets the queue itself has seen."""
    stats = live.client.stats()
    return stats["packets"] - stats["passed"]


@both_ways
def test_the_kernel_passes_what_no_rule_concerns_and_every_packet_is_recorded_whole(live):
    dialled, accepted = live.connect()
    echo(accepted)
    data = os.urandom(300_000)  # more at once would fill the buffers of both ends, and each wait for the other
    for _ in range(10):
        assert exchange(dialled, data) == data
    shown = [live.topology.host(name).presented for name in ("n2", "n1")]
    assert [dialled.getpeername()[0], accepted.getpeername()[0]] == shown
    assert judged(live) == 0
    counters = live.finish()
    rows = live.packets("ip.src", "ip.dst", "frame.interface_name", "ip.checksum.status", "tcp.checksum.status")
    assert set(rows) == {("10.77.1.2", "10.77.2.2", "n1->n2", "1", "1"), ("10.77.2.2", "10.77.1.2", "n2->n1", "1", "1")}
    assert len(rows) == counters["packets"] == counters["recorder"]["packets"]
    assert sum(int(row[0]) for row in live.packets("tcp.len")) >= 20 * len(data)  # more where something was sent twice
    assert (counters["copies_lost"], counters["copies_cut"], counters["disturbed"]) == (0, 0, [])


@both_ways
def test_a_rule_holds_from_the_moment_it_is_there_and_on_its_link_alone(live):
    cut, accepted = live.connect("n1", "n2")
    echo(accepted)
    other, accepted_there = live.connect("n1", "n3")
    echo(accepted_there)
    exchange(cut, b"before")
    exchange(other, b"before")
    name = live.client.add("n1 -> n2 drop")
    cut.sendall(b"lost")
    until(lambda: retransmitted(cut) > 0)
    queued = judged(live)
    assert live.client.stats()["rules"][name]["hits"] > 0
    assert exchange(other, b"free") == b"free"
    live.client.remove(name)
    assert exchange(cut, b"after") == b"lostafter"  # both at once, as soon as the first is sent again
    assert queued > 0
    assert live.finish()["disturbed"] == []


def test_the_record_has_everything_in_the_order_in_which_it_happened(live):
    """One direction is judged, the other passes: each answer must stand behind what it answers."""
    postpone_retransmissions("n1", "n2")
    dialled, accepted = live.connect()
    echo(accepted)
    live.client.add("n2 -> n1 accept")
    for number in range(300):
        exchange(dialled, b"%d" % number)
    live.finish()
    where = "tcp.len > 0"
    rows = live.packets("frame.interface_name", "tcp.payload", "frame.time_epoch", where=where)
    assert [row[0] for row in rows] == ["n1->n2", "n2->n1"] * 300
    assert [row[1] for row in rows[::2]] == [row[1] for row in rows[1::2]]
    times = [float(row[2]) for row in rows]
    assert times == sorted(times)


@needs_compiler
@pytest.mark.parametrize("step_ms", [5000, -5000])
def test_steps_of_the_wall_clock_disturb_neither_the_order_nor_the_verdict(tmp_path, monkeypatch, step_ms):
    library, steps = tmp_path / "stepped_clock.so", tmp_path / "steps"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("stepped_clock.c")], check=True)
    steps.touch()
    for name, value in {"LD_PRELOAD": library, "STEPS": steps, "STEP_MS": step_ms}.items():
        monkeypatch.setenv(name, str(value))

    with Live(tmp_path, leave_to_kernel=True) as live, steps.open("ab", buffering=0) as step_times:
        monkeypatch.undo()
        postpone_retransmissions("n1", "n2")
        dialled, accepted = live.connect()
        echo(accepted)
        live.client.add("n2 -> n1 accept")
        for number in range(300):
            if number % 100 == 50:  # the kernel still holds the copies of the last exchanges
                step_times.write(struct.pack("q", time.monotonic_ns()))
            exchange(dialled, b"%d" % number)
            if number % 100 == 99:  # two steps between two readings of the clock would look like one
                until(lambda made=number // 100 + 1: live.client.stats()["clock_sets"] == made)
        counters = live.finish()
        rows = live.packets("frame.interface_name", "frame.time_epoch", where="tcp.len > 0")

    assert [link for link, _ in rows] == ["n1->n2", "n2->n1"] * 300
    times = [float(seconds) for _, seconds in rows]
    assert times == sorted(times)
    assert (counters["clock_sets"], counters["disturbed"]) == (3, [])
    assert counters["passed"] >= 50


@both_ways
def test_without_the_monitor_nothing_passes(live):
    dialled, accepted = live.connect()
    echo(accepted)
    exchange(dialled, b"before")
    os.kill(live.process.pid, signal.SIGKILL)
    live.process.wait()
    until(lambda: not _answers(dialled))


def _answers(connection):
    connection.settimeout(0.2)
    try:
        return exchange(connection, b"?") == b"?"
    except TimeoutError:
        return False


def test_copies_that_a_monitor_at_a_standstill_could_not_take_are_missed_and_said(live):
    sender, receiver = live.datagrams()
    sent = 0

    def noticed():
        nonlocal sent
        sender.send(b"last")  # what was lost shows in the number of a later copy
        sent += 1
        return live.client.stats()["copies_lost"]

    with receiver, sender:
        os.kill(live.process.pid, signal.SIGSTOP)
        for _ in range(BURST):
            sender.send(b"x" * 1400)
        sent += BURST
        os.kill(live.process.pid, signal.SIGCONT)
        until(noticed)
        until(lambda: (stats := live.client.stats())["packets"] + stats["copies_lost"] == sent)
    counters = live.finish()
    assert any("copies never reached the monitor" in reason for reason in counters["disturbed"])
