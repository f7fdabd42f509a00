"""Programs that stand still and go on; each measures its own waits, by its own clock."""

import json
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from raftmon.setup.binaries.unpack import Suite, debian
from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer import freezer as deadlines
from raftmon.setup.process.freezer.freezer import Freezer
from raftmon.setup.process.node import stands_still
from raftmon.setup.util.cache import cache_home
from raftmon.setup.util.waiting import eventually
from tests.support.machine import needs_clocks

pytestmark = needs_clocks

WAIT_S, PAUSE_S = 0.05, 0.3
WAITS = {
    "sleep": "lambda: time.sleep(WAIT)",
    "event": "lambda: threading.Event().wait(WAIT)",
    "select": "lambda: select.select([], [], [], WAIT)",
    "poll": "lambda: select.poll().poll(1000 * WAIT)",
    "epoll": "lambda: select.epoll().poll(WAIT)",
    "timer": "lambda: timer(0)",
    "deadline of a timer": "lambda: timer(time.monotonic_ns())",
}
CHILD = """
import ctypes, json, os, select, sys, threading, time
WAIT, libc = float(sys.argv[1]), ctypes.CDLL(None)
def timer(from_ns):
    end = from_ns + int(WAIT * 1e9)
    spec = (ctypes.c_long * 4)(0, 0, end // 10**9, end % 10**9)
    one = libc.timerfd_create(1, 0)
    libc.timerfd_settime(one, int(from_ns > 0), spec, None)
    os.read(one, 8)
    os.close(one)
wait, begin, lasted, ended = eval(sys.argv[2]), time.monotonic(), [], []
print("begun", flush=True)
threading.Thread(target=lambda: (sys.stdin.readline(), ended.append(1)), daemon=True).start()
while not ended:
    one = time.monotonic()
    wait()
    lasted.append(time.monotonic() - one)
    if len(lasted) % 4 == 0: print("more", flush=True)
print(json.dumps([min(lasted), time.monotonic() - begin]), flush=True)
"""
ONE_WAIT = CHILD.partition("threading.Thread")[0] + "wait(); print(time.monotonic() - begin)"


@pytest.fixture
def launched() -> Iterator[Callable[..., "subprocess.Popen[str]"]]:
    children: list[subprocess.Popen[str]] = []

    def launch(*words: str) -> "subprocess.Popen[str]":
        child = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        children.append(child)
        return child

    yield launch
    for child in children:
        child.kill()
        child.communicate()


@pytest.fixture(scope="module")
def on_debian_13() -> tuple[str, ...]:
    """The command that runs this Python on Debian 13's C library, which is fetched once."""
    folder = cache_home() / "tests" / "libc6-trixie"
    libraries = folder / "usr/lib/x86_64-linux-gnu"
    if not libraries.exists():
        if shutil.which("apt-get") is None:
            pytest.skip("needs apt, to fetch the C library of Debian 13")
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as fetched:
            debian(Path(fetched), "libc6", suite=Suite("trixie", cache_home() / "apt"))
            shutil.copytree(fetched, folder, symlinks=True)
    theirs = ":".join(map(str, (libraries, "/lib/x86_64-linux-gnu", "/usr/lib/x86_64-linux-gnu")))
    python = str(Path(sys.executable).resolve())
    return (str(libraries / "ld-linux-x86-64.so.2"), "--library-path", theirs, python)


@pytest.mark.slow
@pytest.mark.parametrize("library", ["this machine's", "glibc 2.41"])
def test_no_wait_ends_early_and_no_clock_sees_the_pause(
    launched: Callable[..., "subprocess.Popen[str]"], library: str, request: pytest.FixtureRequest
) -> None:
    python = (sys.executable,) if library == "this machine's" else request.getfixturevalue("on_debian_13")
    began = time.monotonic()
    children = {name: launched(*python, "-uc", CHILD, str(WAIT_S), code) for name, code in WAITS.items()}
    pipes = {name: (child.stdin, child.stdout) for name, child in children.items()}
    for _, said in pipes.values():
        assert said
        assert said.readline() == "begun\n"
    freezer = Freezer(lambda: [child.pid for child in children.values()])
    freezer.prepare()
    for _ in range(2):
        freezer.freeze()
        assert all(stands_still(child.pid) for child in children.values())
        time.sleep(PAUSE_S)
        freezer.thaw()
    found = {}
    for name, (asked, said) in pipes.items():
        assert asked
        assert said
        for _ in range(2):  # it waited again after the pauses
            assert said.readline() == "more\n"
        asked.write("\n")
        asked.flush()
        last = ""
        while not last.startswith("["):
            last = said.readline()
        found[name] = json.loads(last)
    assert {name: shortest for name, (shortest, _) in found.items() if shortest < WAIT_S * 0.9} == {}
    lasted = time.monotonic() - began
    assert {name: own for name, (_, own) in found.items() if own > lasted - 2 * PAUSE_S} == {}


ONE_TIMER = """
import ctypes, os, sys, time
libc = ctypes.CDLL(None)
timer = libc.timerfd_create(1, 0)
print("begun", flush=True)
input()
began = time.monotonic()
libc.timerfd_settime(timer, 0, (ctypes.c_long * 4)(0, 0, 0, int(float(sys.argv[1]) * 1e9)), None)
print("armed", flush=True)
input()
os.read(timer, 8)
print(time.monotonic() - began, flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("delayed", ["before it polls the timer", "before it disarms the timer"])
def test_a_timer_that_expires_while_the_freezer_is_delayed_is_neither_early_nor_lost(
    launched: Callable[..., "subprocess.Popen[str]"], monkeypatch: pytest.MonkeyPatch, delayed: str
) -> None:
    def poll_slowly(timers: list[int], *_: object) -> object:
        at_first = select.select(timers, [], [], 0)
        at_expiration = select.select(timers, [], [], 30)
        return at_expiration if delayed == "before it polls the timer" else at_first

    monkeypatch.setattr(deadlines, "select", SimpleNamespace(select=poll_slowly))
    timer_s = 0.5
    child = launched(sys.executable, "-uc", ONE_TIMER, str(timer_s))
    assert child.stdout
    assert child.stdout.readline() == "begun\n"
    freezer = Freezer(lambda: [child.pid])
    freezer.prepare()
    print(file=child.stdin, flush=True)
    assert child.stdout.readline() == "armed\n"

    freezer.freeze()
    freezer.thaw()

    lasted_s, _ = child.communicate("\n", timeout=20)
    assert float(lasted_s) >= timer_s


@pytest.mark.slow
def test_a_program_that_begins_another_one_is_held_anew(launched: Callable[..., "subprocess.Popen[str]"]) -> None:
    second = "import time; print('second', flush=True); input(); print(time.monotonic(), flush=True)"
    first = "import os, sys; print('first', flush=True); input(); os.execv(sys.executable, sys.argv[1:])"
    child = launched(sys.executable, "-uc", first, sys.executable, "-uc", second)
    assert child.stdin
    assert child.stdout
    freezer = Freezer(lambda: [child.pid])
    for name in ("first", "second"):
        assert child.stdout.readline() == f"{name}\n"
        began = time.monotonic()
        freezer.freeze()
        time.sleep(PAUSE_S)
        freezer.thaw()
        child.stdin.write("\n")
        child.stdin.flush()
    own = float(child.stdout.readline())
    assert began <= own < time.monotonic() - PAUSE_S  # without the second pause, with the first


def test_who_was_paused_stays_so(launched: Callable[..., "subprocess.Popen[str]"]) -> None:
    paused, other = (launched(sys.executable, "-uc", "print('begun', flush=True); input()") for _ in range(2))
    for child in (paused, other):
        assert child.stdout
        assert child.stdout.readline() == "begun\n"
    freezer = Freezer(lambda: [paused.pid, other.pid], lambda: [paused.pid])
    freezer.freeze()
    freezer.thaw()
    eventually(lambda: not stands_still(other.pid), "the other one going on")
    eventually(lambda: stands_still(paused.pid), "the paused one standing still, once nobody traces it")
    paused.send_signal(signal.SIGCONT)


def test_a_program_that_has_ended_is_no_error(launched: Callable[..., "subprocess.Popen[str]"]) -> None:
    children = [launched(sys.executable, "-uc", "print('begun', flush=True); input()") for _ in range(2)]
    for child in children:
        assert child.stdout
        assert child.stdout.readline() == "begun\n"
    freezer = Freezer(lambda: [child.pid for child in children])
    freezer.freeze()
    children[0].kill()
    children[0].wait()
    freezer.thaw()
    freezer.freeze()
    assert stands_still(children[1].pid)
    freezer.thaw()
    children[1].communicate("\n", timeout=60)
    assert children[1].returncode == 0


@pytest.mark.programs("cc")
def test_a_static_program_is_refused_by_name(launched: Callable[..., "subprocess.Popen[str]"], tmp_path: Path) -> None:
    source, program = tmp_path / "waits.c", tmp_path / "staticwaits"
    source.write_text('void _start(void) { for (;;) __asm__ volatile("syscall" : : "a"(34) : "rcx", "r11"); }')  # pause
    subprocess.run(["cc", "-static", "-nostdlib", "-o", str(program), str(source)], check=True)
    child = launched(str(program))
    with pytest.raises(InputError, match=r"staticwaits.*use a build on glibc"):
        Freezer(lambda: [child.pid]).prepare()
    assert not stands_still(child.pid)


@pytest.mark.parametrize(
    ("lost", "named"), [("futex", "of futex "), ("syscall", "of syscall "), ("clock_nanosleep", "of clock_nanosleep ")]
)
def test_a_c_library_that_waits_in_an_unknown_way_is_refused_by_name(
    launched: Callable[..., "subprocess.Popen[str]"], monkeypatch: pytest.MonkeyPatch, lost: str, named: str
) -> None:
    child = launched(sys.executable, "-uc", "print('begun', flush=True); input()")
    assert child.stdout
    assert child.stdout.readline() == "begun\n"
    there = deadlines._find_all
    # Newer releases of glibc sleep through their function for calls that can be cancelled.
    names = (lost, "__syscall_cancel_arch") if lost == "clock_nanosleep" else (lost,)
    gone = [load + deadlines._SYSCALL for load, name in deadlines._CALLS.items() if name in names]
    monkeypatch.setattr(deadlines, "_find_all", lambda text, call: [] if call in gone else there(text, call))
    with pytest.raises(InputError, match=rf"python.*{named}in a way that is not known here; use a build on glibc"):
        Freezer(lambda: [child.pid]).prepare()
    eventually(lambda: not stands_still(child.pid), "the program going on")


@pytest.mark.programs("as", "objcopy")
def test_the_code_for_deadlines_is_what_its_source_assembles_to(tmp_path: Path) -> None:
    source, made, binary = Path(__file__).parents[2] / "deadline_stub.s", tmp_path / "stub.o", tmp_path / "stub.bin"
    subprocess.run(["as", str(source), "-o", str(made)], check=True)
    subprocess.run(["objcopy", "-O", "binary", "-j", ".text", str(made), str(binary)], check=True)
    assert binary.read_bytes() == deadlines._STUB


@pytest.mark.parametrize("wait", ["sleep", "event", "timer"])
def test_advancing_one_clock_ends_only_that_programs_wait(launched, wait):
    ahead, other = (launched(sys.executable, "-c", ONE_WAIT, "1000", WAITS[wait]) for _ in range(2))
    for child in (ahead, other):
        assert child.stdout.readline() == "begun\n"
        eventually(lambda child=child: psutil.Process(child.pid).status() == psutil.STATUS_SLEEPING, "the wait")
    freezer = Freezer(lambda: [ahead.pid])
    freezer.freeze()
    freezer.advance(1001 * 10**9)
    freezer.thaw()
    assert float(ahead.stdout.readline()) >= 1000
    assert other.poll() is None
