"""The end of a step is not reported while anything works, even if the work moves from process to process."""

import contextlib
import hashlib
import os
import socket
import subprocess
import sys
import threading

import pytest

from raftmon.driver.testing.frozen.idleness import IdlenessWatcher
from raftmon.testing import eventually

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
