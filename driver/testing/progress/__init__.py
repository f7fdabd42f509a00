"""The oracle of progress: a connected majority gets a leader, and each of its nodes catches up.

It counts only while no fault or rule is active, except that a minority may be dead, paused or cut off.
It relies on the adapter's ``election_timeout_s``. It misses a bug that costs only one or two rounds, and a cluster that
keeps changing its leader but commits in each term. A follower that hangs in a snapshot leaves the result unknown.

The bounds, by ``StallCause``:

- ``IGNORED_REQUESTS``: a node without a leader ignores 3 rounds of one candidate's requests for votes or pre-votes. A
  node is without a leader if it has asked for votes or granted a pre-vote since it last heard one. Requests of an
  earlier term do not count. Nor does a request until the node has answered a later one or started two elections.
  Systems with the trait ``refuses_silently`` are exempt.
- ``NEEDLESS_REFUSALS``: such a node refuses a pre-vote in 3 rounds of one candidate, although it has an earlier term
  and no better log. A refusal that may answer an outdated request does not count. Systems whose pre-votes do not
  carry the next term are exempt.
- ``UNUSED_MAJORITY``: a candidate wins 3 rounds, and does not take the next step. Votes in the second half of a round
  do not count, nor do rounds in which the candidate heard of a rival.
- ``NO_LEADER``: no leader commits anything in 20 rounds of one candidate, or in 20 per connected node if the candidate
  is refused for its log. Rounds with slow responses do not count, nor do those before every node has sent a message or
  reported its status.
- ``NO_CATCH_UP``: a follower sends the leader 60 messages without a higher acknowledgement. The count restarts when the
  leader goes further back in the log, or sends an append of 64 KiB or more, which may fill the connection. Messages do
  not count while one of the first three snapshots has an open connection and no response.
- ``NO_REPAIR``: the same, while the follower keeps refusing the leader's appends.
- ``NO_COMMIT``: for 60 heartbeats, a leader does not commit its own entry that all connected nodes have. Systems whose
  heartbeats have no commit index are exempt.
- ``NO_APPEND``: a leader that all nodes follow appends no write during 60 responses and 3 failed writes. Writes that
  got no connection do not count.

Rounds that begin within 0.8 of the shortest election timeout count as one, and so do heartbeats and responses within
250 ms. If a voter's response took that share of the timeout, the voter is overloaded. The responses that it still owes
then count as slow, not as missing.

Why correct Raft stays within the bounds:

- Split votes. A bare majority of n nodes needs every vote. Their timeouts are uniform in a range S, and a round can be
  split only if a second timeout expires within the round's latency L. That has the probability 1 - (1 - L/S)^n. A round
  counts only if its slowest response was fast enough to keep this at or below 1/2: L is at most 0.29 S for two nodes,
  and 0.16 S for four. In this model, correct Raft loses 20 counted rounds in a row with a probability below 1e-6,
  however busy the machine is. A candidate with a worse log cannot win. It times out first in at most n - 1 of n rounds,
  and does so 20 n times in a row with a probability below 1e-8.
- Ignored requests. A delayed heartbeat can make a node ignore requests for one election timeout. A candidate starts at
  most two rounds in that time, so the bound is three.
- Catching up. 60 messages take at least 15 s in which the follower runs and reaches its leader. That outlasts the 10 s
  for which hashicorp/raft backs off.
"""
