"""The end of a step is not reported while anything works, even if the work moves from process to process."""

import contextlib
import ctypes
import hashlib
import itertools
import os
import socket
import subprocess
import sys
import threading
import time

import pytest

from raftmon.driver.testing.frozen import idleness
from raftmon.driver.testing.frozen.idleness import IdlenessWatcher
from raftmon.testing import eventually
from tests.support.machine import needs_clocks

ECHO = """
import socket, sys
peer = socket.socket(fileno=int(sys.argv[1]))
while (count := int(peer.recv(20))) > 0:
    peer.send(b"%d" % (count - 1))
print("done", flush=True)
sys.stdin.read()
"""


def test_a_new_thread_of_this_process_is_seen():
    finished = threading.Event()

    def work():
        while not finished.is_set():
            hashlib.pbkdf2_hmac("sha256", b"", b"", 200_000)  # long, and without the interpreter's lock

    with contextlib.closing(IdlenessWatcher(tuple)) as watcher:
        watcher.watch(())
        thread = threading.Thread(target=work)
        thread.start()
        try:
            assert not watcher.reached(0.02)
        finally:
            finished.set()
            thread.join()


@needs_clocks
@pytest.mark.net
@pytest.mark.parametrize("is_native", [True, False])
def test_a_nap_of_a_native_library_is_work_and_one_of_python_is_not(is_native):
    finished = threading.Event()

    def nap():
        while not finished.is_set():
            if is_native:
                ctypes.CDLL(None).usleep(200_000)
            else:
                time.sleep(0.2)

    with contextlib.closing(IdlenessWatcher(tuple)) as watcher:
        watcher.watch(())
        thread = threading.Thread(target=nap)
        thread.start()
        try:
            assert watcher.reached(0.1 if is_native else 60.0) is not is_native
        finally:
            finished.set()
            thread.join()


@pytest.mark.parametrize("is_go", [True, False])
def test_only_a_go_program_may_use_the_cpu_in_every_pass(is_go, monkeypatch):
    used_ns = itertools.count()
    monkeypatch.setattr(idleness._Process, "read_used_ns", lambda _self: next(used_ns))
    monkeypatch.setattr(idleness._Process, "is_any_working", lambda _self: False)
    monkeypatch.setattr(idleness, "is_go", lambda _pid: is_go)
    with contextlib.closing(idleness._Process(os.getppid())) as process:
        assert process.is_idle() is is_go


@pytest.mark.net
def test_two_processes_that_answer_each_other_are_not_idle():
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        ends = [stack.enter_context(socket.create_connection(listener.getsockname()))]
        ends.append(stack.enter_context(listener.accept()[0]))
        children = []
        for end in ends:
            command = [sys.executable, "-c", ECHO, str(end.fileno())]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            children.append(stack.enter_context(subprocess.Popen(command, pass_fds=[end.fileno()], **pipes)))
            stack.callback(children[-1].kill)
        watcher = stack.enter_context(contextlib.closing(IdlenessWatcher(tuple)))
        watcher.watch([child.pid for child in children])
        eventually(lambda: watcher.reached(1.0), "both to wait")

        ends[0].send(b"2000")  # the second process gets the even numbers, and so the 0
        assert watcher.reached(120.0)
        os.set_blocking(children[1].stdout.fileno(), False)
        assert children[1].stdout.read() == b"done\n"
