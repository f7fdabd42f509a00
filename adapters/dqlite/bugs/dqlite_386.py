"""canonical/raft issue 386: dqlite elects two leaders in one term, and one crashes when it hears from the other.

A node that transfers its leadership votes for the chosen node, even if it has already voted for another.
"""

import contextlib
import threading

from raftmon.scenario import CouldNotSetUp, Scenario, Stage
from raftmon.setup.errors import RaftmonError

SCENARIO = Scenario(
    seen="on the wire, two nodes act as leader of one term (invariant election_safety); one of them crashes",
    needs="two transfers of leadership, to different nodes, while the connections between them and the leader stall",
    affected=("dqlite@1.11.5",),
    why_no_control="no release is known to be free of it",
    newest_tried="1.11.5",
    promise="Only the current leader replicates, and no two nodes commit different transactions.",
    promise_source=(
        "https://canonical.com/dqlite/docs/explanation/faq#how-does-dqlite-behave-during-conflict-situations"
    ),
)
ROUNDS = 4
LEADS = "SELECT id FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND source = ?1 AND id > ?2 LIMIT 1"


def play(stage: Stage) -> str | None:
    """Try up to four times. A node that hears its leader too late starts an election, and ignores the transfer."""
    for number in range(1, ROUNDS + 1):
        stage.write(stage.nodes[0], "x", number)
        violation = _hand_over_twice(stage)
        if violation is not None:
            deaths = stage.until_wire(stage.inner.deaths, 5.0) or ["no node died of it"]
            return f"{violation}; {deaths[0]}"
    raise CouldNotSetUp(f"in {ROUNDS} attempts, no node was elected by the message of an earlier transfer")


def _hand_over_twice(stage: Stage) -> str | None:
    """Transfer leadership to a node that hears of it late, then to another. Both campaign in the next term.

    As on a stalled connection, all messages are late, and stay in order.
    """
    leader = stage.leader()
    first, second = stage.cluster.others(leader)
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))

    # The first transfer does not reach its target yet. "term > 0" selects the Raft messages.
    hold_transfer = stage.monitor.add(f"{leader}->{first} term > 0 hold")
    _hand_over(stage, leader, first)  # the leader aborts this transfer after its election timeout

    # The second target campaigns, but no node receives its request for votes yet.
    hold_votes = stage.monitor.add(f"{second}->{leader} term > 0 hold")
    partition = stage.monitor.add(f"{first}<->{second} term > 0 drop")
    second_transfer = threading.Thread(target=_hand_over, args=(stage, leader, second))
    second_transfer.start()

    def is_vote_request_held() -> bool:
        return any(message["rule"] == hold_votes and message["kind"] == "MsgVote" for message in stage.monitor.held())

    stage.until(is_vote_request_held, f"a campaign of {second}", 5.0)

    # The first target wins with the old leader's vote. With the bug, the second one then gets that vote, too.
    stage.monitor.remove(hold_transfer)
    leads = stage.until_wire(lambda: stage.ask_wire(LEADS, first, last_message_id), 2.0)
    stage.monitor.remove(hold_votes)
    violation = stage.until_wire(lambda: stage.violation("election_safety"), 5.0) if leads else None

    second_transfer.join()
    stage.monitor.remove(partition)
    return violation


def _hand_over(stage: Stage, leader: str, to: str) -> None:
    hosts = stage.inner.topology
    with contextlib.suppress(RaftmonError):  # the transfer failed
        stage.inner.adapter.move_leader(hosts.host(leader), hosts.host(to), 10.0)  # type: ignore[attr-defined]
