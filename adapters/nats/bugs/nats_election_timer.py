"""nats-server before 2.9.15 puts its next election off for every vote request, also for one that it refuses.

A node whose log is behind asks again and again and cannot win; the node that could win waits each time from scratch.
Since 2.9.15 that node campaigns at once; since 2.10.16 a refused request puts nothing off.
"""

from raftmon.adapters.nats.group import leader_of, stream_group
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="any vote request postpones an election",
    seen=(
        "no node leads for 10 s or more: the follower that could win starts its election later than its timeout of 4 "
        "to 9 s"
    ),
    needs="one follower is cut off from the leader, and behind; then the leader dies",
    affected=("nats@2.9.10",),
    control=("nats@2.10.27",),
    fixed_in=("2.9.15", "2.10.0"),
    fixed_source="https://github.com/nats-io/nats-server/commit/c5860144777d6fa928370b113c068508828fbccf",
    newest_tried="2.15.3",
    sources=("https://github.com/nats-io/nats-server/pull/5315",),
    promise="Two servers of three are enough to store messages. Nothing is said of how soon they have a leader.",
    promise_source=(
        "https://docs.nats.io/running-a-nats-service/configuration/clustering/jetstream_clustering#the-quorum"
    ),
)
ROUNDS = 4
BEHIND_S = 2.0
BEYOND_ELECTION_TIMEOUT_S = 10.0
MIN_ELECTION_TIMEOUT_S = 3.8  # what a request put off comes 4 s after it, or later
LAST_CONTACT_TIME = """SELECT max(time_ns) FROM messages
    WHERE grp = ?1 AND source = ?2 AND target = ?3 AND kind IN ('MsgApp', 'MsgHeartbeat') AND delivered = 1"""
FIRST_CAMPAIGN_TIME = (
    "SELECT min(time_ns) FROM messages WHERE grp = ?1 AND kind = 'MsgVote' AND source = ?2 AND time_ns > ?3"
)
LAST_VOTE_REQUEST_TIME = """SELECT max(time_ns) FROM messages
    WHERE grp = ?1 AND source = ?2 AND target = ?3 AND kind = 'MsgVote' AND time_ns BETWEEN ?4 AND ?5"""


def play(stage: Stage) -> str | None:
    """Try up to four times: timeouts are random, so the follower that can win may be the first to campaign."""
    for number in range(1, ROUNDS + 1):
        stage.write(stage.nodes[0], "x", number, 60.0)
        symptom = _kill_leader(stage, number)
        if symptom is not None:
            return symptom or None  # an empty text means that the server behaved correctly

        # This round was inconclusive.
        stage.cluster.heal()
        stage.cluster.start(*stage.nodes)
        stage.cluster.wait_healthy()
    raise CouldNotSetUp(f"in {ROUNDS} attempts, no vote request came before the other follower campaigned by itself")


def _kill_leader(stage: Stage, number: int) -> str | None:
    """Let one follower miss a write, kill the leader, and wait for the other follower's election.

    Return a description if a vote request postponed that election, "" if it did not, and None if that is unknown.
    """
    group = stream_group(stage)
    leader = leader_of(stage, group)
    behind, other = stage.cluster.others(leader)
    stage.cluster.cut(leader, behind)
    stage.client(leader).write("x", -number)
    stage.wait(BEHIND_S)  # so that the one behind is the first whose timeout ends
    stage.cluster.kill(leader, peers="silence")  # only timeouts may start the elections

    # Look for a vote request of the lagging node between the other's last contact with the leader and its campaign.
    contact_ns = int(stage.ask_wire(LAST_CONTACT_TIME, group, leader, other))
    campaign_ns = stage.until(
        lambda: stage.ask_wire(FIRST_CAMPAIGN_TIME, group, other, contact_ns), f"a campaign of {other}", 60.0
    )
    request_ns = stage.ask_wire(LAST_VOTE_REQUEST_TIME, group, behind, other, contact_ns, campaign_ns)
    if request_ns is None:
        return None

    since_contact_s = (int(campaign_ns) - contact_ns) / 1e9
    since_request_s = (int(campaign_ns) - int(request_ns)) / 1e9
    if since_request_s < MIN_ELECTION_TIMEOUT_S:
        return ""  # the request cannot have restarted the timer
    if since_contact_s < BEYOND_ELECTION_TIMEOUT_S:
        return None  # an ordinary timeout explains the delay as well
    return (
        f"{other} campaigned {since_contact_s:.1f} s after it last heard {leader}, and "
        f"{since_request_s:.1f} s after the last vote request "
        f"of {behind}, whose log is behind"
    )
