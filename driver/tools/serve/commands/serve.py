"""Show the store in a browser: runs with their verdicts, filters, two runs side by side, reports, files, a zip of each
run, SQL over a run's records. It listens on loopback unless you give --host, and answers only with the token in the
address that it prints. /live is the newest live run: a picture of the cluster, in which clicks cause faults.
Nothing else is written.

raftmon serve
raftmon serve --store /data/store --port 8080
"""

from __future__ import annotations

import argparse
import contextlib
import os
import secrets
import socket
import sys
import threading
import time
from functools import partial
from pathlib import Path
from urllib.parse import quote

import psutil
import uvicorn

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.environment import discard_streams
from raftmon.driver.tools.serve.app import application
from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import until

_POLL_S = 0.2
_GRACE_S = 3.0  # a page that looks every two seconds learns that the run is over
_LINGER_S = 15 * 60  # a reader may be in a log or on another site for that long, and then come back


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_store()
    options.add("--port N", "the port (default: any that is free)", int, default=0)
    options.add("--host ADDRESS", "the address to listen on", default="127.0.0.1")
    options.add("--token TEXT", "the token (default: random)")
    options.add(
        "--while-pid PID", "print the address of the live run, and end after this process, unless a page is open", int
    )


def main(arguments: argparse.Namespace) -> int:
    """Serve until Ctrl-C, SIGTERM or SIGHUP."""
    if not arguments.store.is_dir():
        raise InputError(f"there is no store {arguments.store} yet: start a run with `raftmon run`, or name one")
    if not 0 <= arguments.port <= 65535:
        raise InputError(f"--port is {arguments.port}: give 0 to 65535")
    token = arguments.token or secrets.token_hex(16)  # chats cut a link before a sign such as - or _ at its end
    if len(token) < 8:
        raise InputError("--token is too short: give at least 8 characters")

    try:
        listening = socket.create_server((arguments.host, arguments.port), reuse_port=False)
    except OSError as error:
        where = f"{arguments.host}:{arguments.port}"
        raise InputError(f"cannot listen on {where} ({error.strerror}): give --port another") from error

    port = listening.getsockname()[1]
    with contextlib.suppress(KeyboardInterrupt):  # from the moment the address is printed, a signal is the normal end
        page = "" if arguments.while_pid is None else "live"
        print(f"http://{arguments.host}:{port}/{page}?token={quote(token, safe='')}", flush=True)
        presence = threading.Event()
        app = application(arguments.store, token, tuple({arguments.host, "127.0.0.1", "localhost"}), presence.set)
        server = uvicorn.Server(
            uvicorn.Config(
                app, log_level="warning", access_log=False, lifespan="off", timeout_graceful_shutdown=round(_GRACE_S)
            )
        )
        if arguments.while_pid is not None:
            os.nice(10)  # the run that it shows comes first
            discard_streams(sys.stdout, sys.stderr)  # a program that captures the run's output waits for their end
            ending = partial(_end_after, arguments.while_pid, presence, arguments.store, server)
            threading.Thread(target=ending, daemon=True).start()
        server.run(sockets=[listening])
    return 0


def _end_after(pid: int, presence: threading.Event, store: Path, server: uvicorn.Server) -> None:
    """End the server after that process. If pages have reported their ``presence``, wait until they stop doing so."""
    with contextlib.suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        while process.is_running() and process.status() != psutil.STATUS_ZOMBIE:
            time.sleep(_POLL_S)
        time.sleep(_GRACE_S)
    while presence.is_set() and store.is_dir():
        presence.clear()
        until(lambda: presence.is_set() or not store.is_dir(), _LINGER_S, _GRACE_S)
    server.should_exit = True
