"""``python -m tests.monitor.rootless_queue FOLDER``, in a sandbox: two monitors, the second of which loses packets.

Prints the counters of both as one JSON object. For test_rootless.py, which runs it without privilege.
"""

import os
import signal
import sys
from pathlib import Path

import orjson

from tests.monitor.live import Live, echo, exchange, exchange_many, until

FIRST_BURST = 10_000  # packets; doubled until the socket's buffer, whose size the system decides, has no room left


def quiet(folder):
    """The counters of a run that loses nothing."""
    with Live(folder) as live:
        dialled, accepted = live.connect()
        echo(accepted)
        exchange(dialled, b"x" * 10_000)
        exchange_many(dialled)
        return live.finish()


def overrun(folder):
    """The counters of a run whose monitor stands still while packets come, and how many packets were sent."""
    with Live(folder) as live:
        sender, receiver = live.datagrams()  # somebody hears them, so that nothing is sent back
        sent = 0

        def send(data):
            nonlocal sent
            sender.send(data)
            sent += 1

        def lost():
            return live.client.stats()["queue_user_dropped"]

        def all_accounted_for():
            stats = live.client.stats()
            return stats["links"]["n1->n2"] + (stats["queue_user_dropped"] or 0) == sent  # null before the first look

        def gap_seen():
            send(b"last")  # a gap in the numbers shows when a later packet has come
            return live.client.stats()["queue_id_gaps"]

        with receiver, sender:
            send(b"first")
            until(all_accounted_for)
            burst = FIRST_BURST
            while not lost():
                os.kill(live.process.pid, signal.SIGSTOP)
                for _ in range(burst):
                    send(b"x" * 1400)
                os.kill(live.process.pid, signal.SIGCONT)
                until(all_accounted_for)
                burst *= 2
            until(gap_seen)
            until(all_accounted_for)
            return live.finish() | {"sent": sent}


def main(folder):
    """Run both."""
    for name in ("quiet", "overrun"):
        (folder / name).mkdir()
    found = {"quiet": quiet(folder / "quiet"), "overrun": overrun(folder / "overrun")}
    print(orjson.dumps(found).decode())


if __name__ == "__main__":
    main(Path(sys.argv[1]))
