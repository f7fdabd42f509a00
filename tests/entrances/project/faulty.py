"""The server of examples/my-raft, without its bug in the vote, and with one bug that a flag chooses.

python3 faulty.py HOST:PORT PEER:PORT,PEER:PORT FLAG

The example must lie beside this file, as server.py. test_table.py lists the flags.
"""

import os
import re
import resource
import signal
import socket
import sys
import threading
import time
from collections import Counter

import server

ADDRESS, PEERS, FLAG = sys.argv[1:]
IS_THIRD = ADDRESS.split(".")[2] == "3"
IS_RESTART = server.JOURNAL.exists()
IS_RAFT_DEAD = IS_RESTART and FLAG == "loses-raft-at-restart"  # it still redirects its clients
IS_LOADED = threading.Event()
LOAD_COMMANDS = 10  # of the clients, after which a bug under load strikes
SLOW_SYNC_S = 0.25
MAX_REFUSALS = 10


def panic(reason):
    print(f"panic: {reason}", flush=True)
    os._exit(2)


def hang():
    threading.Event().wait()


def require_raft_thread():
    if IS_RAFT_DEAD:
        raise ConnectionAbortedError("the Raft thread has ended")


class FaultyRaft(server.Raft):
    def __init__(self, address, peers):
        self.commands = 0
        self.swapped_indexes = set()
        super().__init__(address, peers)

    def start_election(self):
        if not IS_RAFT_DEAD:
            super().start_election()

    def append_entries(self, request):
        require_raft_thread()
        return super().append_entries(request)

    def request_vote(self, request):
        require_raft_thread()
        if (request["lastLogTerm"], request["lastLogIndex"]) < (self.log[-1]["term"], self.last_index):
            self.observe_term(request["term"])
            return {"term": self.term, "voteGranted": False}
        return super().request_vote({**request, "lastLogIndex": self.last_index})

    def persist(self, changed_index=None):
        began_s = time.monotonic()
        super().persist(changed_index)
        if FLAG == "panics-on-slow-disk" and IS_LOADED.is_set() and time.monotonic() - began_s > SLOW_SYNC_S:
            panic("fsync took too long")

    def commit(self, index):
        for entry in self.log[self.commit_index + 1 : index + 1]:
            # The probes of the start do not count, however many a slow machine needs.
            self.commands += bool(entry["command"]) and not entry["command"]["key"].startswith("raftmon")
            super().commit(self.commit_index + 1)
            self.apply_cas(entry["command"] or {})
        if self.commands > LOAD_COMMANDS:
            IS_LOADED.set()
            if IS_THIRD and not IS_RESTART:
                self.fail_under_load()

    def apply_cas(self, command):
        if "expected" in command and self.store.get(command["key"]) == command["expected"]:
            self.store[command["key"]] = command["new"]
            self.swapped_indexes.add(self.commit_index)

    def execute_cas(self, command):
        """The example has no cas. Only the file of the flag has-cas tells raftmon about this one."""
        index = self.last_index + 1
        status, reply = super().execute(command)
        if status not in (200, 404):
            return status, reply
        return (200, {}) if index in self.swapped_indexes else (409, {})

    def fail_under_load(self):
        if FLAG == "panics":
            panic("index out of range")
        if FLAG == "exits-with-0":  # a main loop that returns after an error
            os._exit(0)
        if FLAG == "is-killed":  # as by the kernel, if a server leaks memory
            os.kill(os.getpid(), signal.SIGKILL)
        if FLAG == "freezes":
            os.kill(os.getpid(), signal.SIGSTOP)
        if FLAG == "deadlocks":  # it holds the node's lock
            hang()

    def execute(self, command):
        if "expected" in command:
            return self.execute_cas(command)
        is_read = "value" not in command
        is_struck = IS_LOADED.is_set() and not command["key"].startswith("raftmon")
        if is_read and FLAG == "fails-reads-after-restart" and IS_RESTART:
            return 500, {"error": "no read index"}
        if is_read and FLAG in ("reads-locally", "declares-local-reads"):
            return (200, {"value": self.store[command["key"]]}) if command["key"] in self.store else (404, {})
        if not is_read and FLAG == "drops-writes" and is_struck and self.role == "leader":
            return 200, {"value": command["value"]}

        status, reply = super().execute(command)
        if is_read and status == 200 and FLAG == "invents-values" and is_struck:
            reply = {"value": re.sub(r"\d+", "987654321", reply["value"])}
        if is_read and status == 200 and FLAG == "reads-need-all-nodes":
            index = self.last_index
            while self.role == "leader" and min(self.match_index.values()) < index:
                self.changed.wait(server.TICK_S)
        return status, reply


class JournalClosed(BaseException):
    """Is no ``Exception``, which the HTTP server would catch if the signal came while it accepts a request."""


def handle_sigterm(*_):
    if FLAG == "panics-at-stop":
        panic("close of closed channel")
    if FLAG == "raises-at-stop":
        raise JournalClosed("the journal is closed")
    if FLAG == "aborts-at-stop":
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        os.abort()
    if FLAG == "trips-sanitizer-at-stop":
        print("==1==ERROR: AddressSanitizer: double-free\n    #0 0x4c1f in free\n==1==ABORTING", flush=True)
        os._exit(1)
    if FLAG == "hangs-at-stop":
        hang()
    print("SIGTERM received", flush=True)
    os._exit({"exits-with-1-at-stop": 1, "exits-with-143-at-stop": 143}.get(FLAG, 0))


def panic_at_refusals():
    """Give up if a peer that has once answered refuses several connections in a row."""
    create_connection = socket.create_connection
    refusals = Counter()

    def connect(peer, *arguments):
        try:
            connection = create_connection(peer, *arguments)
        except ConnectionRefusedError:
            if peer in refusals:
                refusals[peer] += 1
            if refusals[peer] > MAX_REFUSALS:
                panic("dial: connection refused")
            raise
        refusals[peer] = 0
        return connection

    socket.create_connection = connect


def main():
    if IS_THIRD and FLAG == "panics-at-start":
        panic("no such flag")
    if (IS_THIRD and FLAG == "hangs-at-start") or (IS_RESTART and FLAG == "hangs-at-restart"):
        hang()
    if IS_RESTART and FLAG == "panics-at-restart":
        panic("cannot read the journal")
    if IS_RESTART and FLAG == "forgets-its-journal":
        server.JOURNAL.unlink()
    if FLAG == "never-syncs":
        os.fsync = lambda _descriptor: None
    if FLAG == "panics-at-refusals":
        panic_at_refusals()

    signal.signal(signal.SIGTERM, handle_sigterm)
    server.Raft = FaultyRaft
    server.main(ADDRESS, PEERS)


if __name__ == "__main__":
    main()
