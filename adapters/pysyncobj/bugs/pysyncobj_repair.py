"""PySyncObj: a deposed leader does not catch up, because its successor starts the search of its log again and again.

A leader goes back by one entry for each refused append. It also sends the following entries without waiting, and the
follower refuses those with the end of its log. That refusal arrives last, and undoes the step. It happens under steady
writes, and without any writes once the follower lacks more than one batch. Only a snapshot ends it, which by default
needs 5,000 entries or 5 minutes.
"""

import contextlib

from raftmon.adapters.base import Definite, Indefinite
from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    seen="after a heal, the old leader refuses every append and serves no client",
    needs="a leader is cut off with an uncommitted entry, and the others write more than 64 KiB",
    affected=("pysyncobj@0.3.17", "pysyncobj@0.3.15"),
    control_without="the large values",
    leader="n1",
    newest_tried="0.3.17",
    found_with_raftmon=True,
    promise="The library replicates by the Raft protocol, in which a leader replaces conflicting entries.",
)
LARGE_BYTES = 20_000
WRITES = 8  # they fill two batches of 64 KiB
LOST_WRITES = 3  # more entries than the successor adds when it is elected
DISCONNECTED_S = 5.0  # a node closes a silent connection after 3.5 s
PATIENCE_S = 20.0
REFUSALS_OF_N1 = "SELECT count(*) FROM messages WHERE source = 'n1' AND kind = 'MsgAppResp' AND reject = 1"


def play(stage: Stage) -> str | None:
    """Leave n1 with entries that its successor lacks, write two batches without n1, heal, and read at n1."""
    stage.write("n1", "x", 1)
    old_client = stage.client("n1", timeout_s=0.2)
    stage.cluster.isolate("n1")
    for number in range(LOST_WRITES):
        with contextlib.suppress(Definite, Indefinite):
            old_client.write("lost", number)

    value = "v" if stage.on_control else "v" * LARGE_BYTES
    for number in range(WRITES):
        stage.write("n2", f"missed-{number}", value)
    stage.wait(DISCONNECTED_S)  # or TCP would still deliver the successor's first append, which fits
    stage.cluster.heal()
    stage.until(lambda: stage.ask_wire(REFUSALS_OF_N1), "that n1 hears its successor")

    if stage.within(lambda: stage.client("n1", timeout_s=2.0).read("x"), PATIENCE_S):
        return None
    stage.read("n2", "x")  # the others do serve
    refusals = stage.ask_wire(REFUSALS_OF_N1)
    return f"n1 has refused {refusals} appends, and answered no read for {PATIENCE_S:g} s after the heal"
