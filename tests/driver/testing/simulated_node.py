"""A Raft node in virtual time, with switches for bugs and for legal choices. ``simulated_steering.py`` runs it.

The names of most bugs are those of tests/mutants/bugs.toml.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import Any, NamedTuple

TIMEOUT_S = (1.0, 2.0)
HEARTBEAT_S = 0.25
KEPT_ENTRIES = 3
ANY_VALUE = "any"


class LogEntry(NamedTuple):
    """``request`` is the client's request that waits for it. ``members`` says for each member whether it votes."""

    term: int
    key: str = ""
    value: Any = None
    request: Any = None
    members: dict[str, bool] | None = None


class Packet(NamedTuple):
    """``read`` numbers a leader's confirmations of reads, or is a follower's request.

    A ``snapshot`` is the log that it replaces. ``is_forced`` marks the election of a leadership transfer.
    """

    kind: str
    source: str
    target: str
    term: int
    index: int = 0
    log_term: int = 0
    commit: int = 0
    entries: tuple[LogEntry, ...] = ()
    reject: bool = False
    own_last: int = 0
    read: Any = 0
    snapshot: tuple[LogEntry, ...] = ()
    is_forced: bool = False


@dataclass
class Read:
    """A read that waits for the responses to a round of heartbeats. ``origin`` is the node that has its client."""

    request: Any
    origin: str
    index: int = 0
    round: int = 0


class Node:
    """Without switches, it follows figure 2 of the paper. With ``like_etcd`` it has the extensions of the thesis."""

    def __init__(self, name, members, world):
        self.name = name
        self.world = world
        self.has = world.has
        self.like_etcd = world.has("like_etcd")
        self.term = 0
        self.stored_term = 0
        self.vote = None
        self.log = [LogEntry(0, members=dict.fromkeys(members, True))]
        self.commit = 0
        self.store = {}
        self.votes = []
        self.candidacies = 0
        self.match = defaultdict(int)
        self.longest_log = []  # before entries were replaced
        self.role = "follower"
        self.start()

    def start(self):
        """Begin with what a crash leaves."""
        if self.has("forgets_vote"):
            self.vote = None
        if self.has("forgets_uncommitted_entries"):
            del self.log[self.commit + 1 :]
        if self.has("leader_does_not_sync") and self.role == "leader":
            del self.log[-1]
        if self.has("restores_replaced_entries") and self.longest_log:
            self.log = self.longest_log
        if self.has("forgets_members"):
            self.log[1:] = [entry._replace(members=None) for entry in self.log[1:]]
        self.term = self.log[-1].term if self.has("forgets_term") else self.stored_term
        self.role = "follower"
        self.leader = None
        self.heard_s = self.commit = 0
        self.store = self.store if self.has("applies_twice") else {}
        self.successor = None
        self.writes = {}  # by request, its index
        self.reads = []
        self.unapplied_reads = []
        self.round = 0
        self.reset_timer()
        if self.has("restart_commits_log"):
            self.commit_until(self.last)

    @property
    def last(self):
        return len(self.log) - 1

    @property
    def members(self):
        changes = [entry.members for entry in self.log if entry.members]
        if self.has("keeps_replaced_change"):
            changes += [entry.members for entry in self.longest_log if entry.members]
        return changes[0] | changes[-1] if self.has("counts_removed_member") else changes[-1]

    @property
    def peers(self):
        """The other members, and those whose removal is not committed."""
        committed = [entry.members for entry in self.log[: self.commit + 1] if entry.members][-1]
        return [member for member in committed | self.members if member != self.name]

    def is_majority(self, nodes, bug="", *, learners_count=False):
        """Whether this node and some others are a majority. With ``bug``, one node less is enough."""
        voters = {member for member, votes in self.members.items() if votes}
        count = sum(node in voters or learners_count for node in (self.name, *nodes))
        return count + self.has(bug) > len(voters) // 2

    def send(self, kind, target, term=None, **fields):
        self.world.send(Packet(kind, self.name, target, self.term if term is None else term, **fields))

    # Elections.

    def reset_timer(self, seconds=None):
        seconds = seconds or self.world.random.uniform(*TIMEOUT_S)
        if self.has("fixed_election_timeout"):
            seconds = TIMEOUT_S[0] + int(self.name[1:]) / 7

        def expire():
            if self.timer is expire:
                self.time_out()

        self.timer = expire
        self.world.schedule(seconds, self, expire)

    def time_out(self):
        self.reset_timer()
        if self.role == "leader":
            if self.like_etcd and not self.is_majority(self.responders) and not self.has("leads_without_quorum"):
                self.follow(self.term)
            self.responders = set()
        elif self.log[-1].term and self.has(f"{self.role}_never_campaigns"):
            pass
        elif self.members.get(self.name) or self.has("learner_campaigns"):
            self.stand("MsgPreVote" if self.like_etcd else "MsgVote")

    def stand(self, kind, *, is_forced=False):
        self.leader = None
        self.role = "pre-candidate"
        if kind == "MsgVote":
            self.role = "candidate"
            self.term += 1
            self.stored_term = self.stored_term if self.has("own_term_not_stored") else self.term
            self.vote = self.name
            self.reset_timer(0.2 if self.has("hasty_candidate") else None)
        if not self.has("remembers_votes"):
            self.votes = []
        if self.log[-1].request in self.writes and self.has("drops_own_entries_late"):
            self.candidacies += 1
            del self.log[self.commit + 1 if self.candidacies > 1 else len(self.log) :]
        log_term = self.term if self.has("request_has_current_term") else self.log[-1].term
        for peer in self.peers:
            term = self.term + (kind == "MsgPreVote")
            self.send(kind, peer, term, index=self.last, log_term=log_term, is_forced=is_forced)

    def follow(self, term, *, stores=True):
        if term > self.term:
            self.term = term
            self.vote = None
            self.stored_term = term if stores else self.stored_term
            if self.like_etcd or self.has("later_term_resets_timer"):
                self.reset_timer()
        elif self.role != "follower" and self.has("step_down_clears_vote"):
            self.vote = None
        if self.role == "leader":
            self.reset_timer(1e6 if self.has("no_timer_after_leading") else None)
        if self.has("answers_reads_at_step_down"):
            for read in self.reads:
                read.request.end(self.store.get(read.request.key))
        self.role = "follower"
        self.leader = None
        self.reads = []

    def is_up_to_date(self, request):
        if self.has("vote_ignores_log") or (request.kind == "MsgPreVote" and self.has("pre_vote_ignores_log")):
            return True
        if self.has("vote_compares_length"):
            return request.index >= self.last
        if self.has("vote_compares_term"):
            return request.log_term >= self.log[-1].term
        is_current = (request.log_term, request.index) >= (self.log[-1].term, self.last)
        return is_current and (request.index >= self.last or not self.has("vote_needs_long_log"))

    def on_pre_vote(self, request):
        if self.has("pre_vote_raises_term") and self.log[-1].term:
            self.follow(request.term)
        if self.has("pre_vote_resets_timer") and self.log[-1].term:
            self.reset_timer()
        if self.role == "pre-candidate" and self.log[-1].term and self.has("pre_candidate_is_deaf"):
            return
        grants = request.term + self.has("pre_vote_raises_term") > self.term and self.is_up_to_date(request)
        self.send("MsgPreVoteResp", request.source, request.term if grants else self.term, reject=not grants)

    def on_vote(self, request):
        if self.has(f"{self.role}_resets_timer_at_any_vote"):
            self.reset_timer()
        is_free = self.vote in (None, request.source)
        is_free |= self.has("candidate_votes_for_rival" if self.vote == self.name else "votes_twice")
        is_current = request.term == self.term or self.has("votes_in_old_term")
        grants = is_free and is_current and self.role != "leader" and self.is_up_to_date(request)
        if grants:
            self.vote = request.source
            self.stored_term = self.term
            if not self.has("vote_keeps_timer"):
                self.reset_timer()
        self.send("MsgVoteResp", request.source, request.term if grants else self.term, reject=not grants)

    def on_vote_response(self, response):
        is_pre_vote = response.kind == "MsgPreVoteResp"
        if self.role == "pre-candidate":
            counts = is_pre_vote and response.term == self.term + 1
            if self.has("ignores_pre_vote_of_lagging_voter"):
                counts &= self.world.nodes[response.source].term == self.term
        else:
            is_current = response.term == self.term or self.has("counts_old_vote")
            counts = self.role == "candidate" and is_current and (not is_pre_vote or self.has("counts_pre_vote"))
        if not counts or (response.reject and not self.has("counts_refused_vote")):
            return
        if response.source not in self.votes or self.has("counts_vote_twice"):
            self.votes.append(response.source)
        if self.is_majority(self.votes, "wins_without_majority"):
            self.stand("MsgVote") if self.role == "pre-candidate" else self.lead()

    def lead(self):
        self.role = "leader"
        self.leader = self.name
        self.votes = []
        first = 1 if self.has("leader_begins_at_one") else self.last + 1
        self.next = defaultdict(lambda: first)
        self.match = self.match if self.has("keeps_match_index") else defaultdict(int)
        self.confirmed = defaultdict(int)
        self.spared = set()  # the peers for which the entries after a snapshot are kept
        self.successor = None
        if self.has("leader_overwrites_own_log"):
            self.log[self.commit + 1 :] = [LogEntry(self.term)] * (self.last - self.commit)
        self.responders = set(self.peers)
        if not self.has("no_entry_at_election"):
            self.log.append(LogEntry(self.term))
        self.replicate()
        self.beat(self.term)

    # Replication.

    def beat(self, term):
        def repeat():
            if self.role == "leader" and self.term == term:
                if not self.has("sends_no_heartbeats"):
                    self.send_heartbeats()
                self.beat(term)

        self.world.schedule(HEARTBEAT_S, self, repeat)

    def send_heartbeats(self):
        for peer in self.peers:
            if self.like_etcd:
                commit = self.commit if self.has("commits_unmatched_entries") else min(self.commit, self.match[peer])
                self.send("MsgHeartbeat", peer, commit=commit, read=self.round if self.reads else 0)
            else:
                self.send_append(peer)

    def replicate(self):
        for peer in self.peers:
            self.send_append(peer)

    def send_append(self, peer):
        previous = self.next[peer] - 1
        if self.has("compacts") and previous < self.commit - KEPT_ENTRIES and peer not in self.spared:
            self.send_snapshot(peer)
            return
        entries = tuple(self.log[previous + 1 :][: 2 if self.has("short_appends") else None])
        position = {"index": previous, "log_term": self.log[previous].term}
        kind = "MsgApp" if entries or self.like_etcd else "MsgHeartbeat"
        read = 0 if self.like_etcd else self.round
        self.send(kind, peer, **position, commit=self.commit, entries=entries, read=read)

    def send_snapshot(self, peer):
        if self.has("sends_no_snapshot"):
            self.send("MsgApp", peer, index=self.last, log_term=self.term)
            return
        self.send("MsgSnap", peer, snapshot=tuple(self.log[: self.commit + 1]))
        if self.has("defers_compaction") and not self.has("compacts_during_snapshot"):
            self.spared.add(peer)
            self.next[peer] = self.commit + 1

    def on_snapshot(self, request):
        *log, last = request.snapshot
        index = len(log)
        is_known = index <= self.commit or (index <= self.last and self.log[index].term == last.term)
        if request.term < self.term and not self.has("accepts_old_leaders_snapshot"):
            return
        if not is_known or self.has("installs_old_snapshot" if index < self.commit else "snapshot_cuts_log"):
            self.log = [*log, last._replace(term=last.term - self.has("snapshot_has_wrong_term"))]
            self.commit = index if self.has("ignores_snapshot_state") else min(index, self.commit)
            if self.has("ignores_snapshot_members"):
                self.log[1:] = [entry._replace(members=None) for entry in self.log[1:]]
        self.commit_until(index)
        self.send("MsgAppResp", request.source, index=index)

    def on_append(self, request):
        if self.has(f"{self.role}_resets_timer_at_any_append"):
            self.reset_timer()
        if request.term < self.term and (self.role == "leader" or not self.has("accepts_old_append")):
            self.send("MsgAppResp", request.source, index=request.index, reject=True)
            return
        if self.role == "candidate" and self.has("candidate_ignores_leader"):
            return

        is_heartbeat = self.like_etcd and request.kind == "MsgHeartbeat"
        fits = request.index <= self.last and self.log[request.index].term == request.log_term
        if not (self.role == "candidate" and self.has("stays_candidate")):
            self.follow(self.term)
            self.leader = request.source
            self.heard_s = self.world.now_s
            keeps_timer = request.kind == "MsgHeartbeat" and self.has("heartbeat_keeps_timer")
            if not keeps_timer and (fits or not self.has("only_success_resets_timer")):
                self.reset_timer()

        if is_heartbeat:
            self.commit_until(min(request.commit, self.last))
            self.send("MsgHeartbeatResp", request.source, read=request.read)
            return
        if request.index > self.last and not request.entries and self.has("accepts_empty_append"):
            self.send("MsgAppResp", request.source, index=request.index, read=request.read)
            return
        if request.index > self.last and self.has("accepts_gap"):
            self.log += [LogEntry(request.term)] * (request.index - self.last)
        elif not fits and not (request.index <= self.last and self.has("ignores_previous_term")):
            self.send(
                "MsgAppResp", request.source, index=request.index, reject=True, own_last=self.last, read=request.read
            )
            return
        self.accept(request)

    def accept(self, request):
        end = request.index + len(request.entries)
        for index, entry in enumerate(request.entries, request.index + 1):
            if index > self.last or (self.log[index].term != entry.term and not self.has("keeps_conflicts")):
                if index <= self.last:
                    self.longest_log = list(self.log)
                self.log[index:] = [entry]
                self.stored_term = self.term
        if self.has("cuts_log_at_late_append" if request.entries else "cuts_log_at_late_heartbeat"):
            del self.log[max(end, self.commit) + 1 :]
        self.commit_until(end if self.has("follower_commits_at_once") else min(request.commit, end))
        self.send("MsgAppResp", request.source, index=end, read=request.read)

    def on_response(self, response):
        peer = response.source
        if self.role != "leader" or (response.term < self.term and not self.has("counts_old_ack")):
            return
        self.responders.add(peer)
        self.confirmed[peer] = max(self.confirmed[peer], response.read)
        if self.has("old_heartbeat_confirms_read"):
            self.confirmed[peer] = self.round
        if response.kind == "MsgHeartbeatResp":
            if self.match[peer] < self.last and self.has("probes_log_end"):
                self.next[peer] = self.last + 1
            if self.match[peer] < self.last and not self.has("never_resends"):
                self.send_append(peer)
        elif response.reject and not self.has("counts_refused_append"):
            is_current = response.term == self.term and 0 < response.index == self.next[peer] - 1
            if is_current and not self.has("never_goes_back"):
                self.next[peer] = min(response.index, response.own_last + 1)
                self.spared.discard(peer)
                self.send_append(peer)
        elif self.match[peer] < response.index <= self.last:
            self.match[peer] = self.last if response.reject or self.has("ack_counts_for_all_sent") else response.index
            self.next[peer] = self.match[peer] + 1
            if self.next[peer] <= self.last:
                self.send_append(peer)
        self.commit_replicated()
        self.serve_reads()
        self.hand_over()

    def commit_replicated(self):
        for index in range(self.commit + 1, self.last + 1):
            copies = [peer for peer in self.peers if self.match[peer] >= index]
            is_enough = self.is_majority(copies, "commits_without_majority", learners_count=self.has("counts_learner"))
            if is_enough and (self.log[index].term == self.term or self.has("commits_old_term")):
                self.commit_until(index)
        if self.name not in self.members and not self.has_open_change() and not self.has("removed_leader_stays"):
            self.send_heartbeats()
            self.follow(self.term)

    def commit_until(self, index):
        while self.commit < index:
            self.commit += 1
            entry = self.log[self.commit]
            is_refused = entry.request and entry.request.expected not in (ANY_VALUE, self.store.get(entry.key))
            if not is_refused and not (self.role != "leader" and self.commit < index and self.has("skips_entry")):
                self.store[entry.key] = entry.value
            for request, own_index in self.writes.items():
                if request is entry.request or (own_index == self.commit and self.has("acks_replaced_write")):
                    request.refuse() if is_refused else request.end()
        for read in self.unapplied_reads:
            if read.index <= self.commit or self.has("reads_before_apply"):
                read.request.end(self.store.get(read.request.key))

    def receive(self, packet):
        is_request = packet.kind in ("MsgVote", "MsgPreVote")
        hears_leader = self.role == "leader" or (self.leader and self.world.now_s < self.heard_s + TIMEOUT_S[0])
        is_sticky = self.like_etcd and not self.has("votes_despite_leader")
        if is_request and is_sticky and hears_leader and not packet.is_forced:
            return
        is_append = packet.kind in ("MsgApp", "MsgHeartbeat")
        is_prospective = packet.kind == "MsgPreVote" or (packet.kind == "MsgPreVoteResp" and not packet.reject)
        if packet.term > self.term and not is_prospective:
            is_ignored = not is_request and self.has("ignores_new_leader" if is_append else "ignores_term_of_response")
            if self.role == "leader" and is_ignored:
                return
            self.follow(packet.term, stores=not (is_append and self.has("term_of_append_not_synced")))

        handlers = {
            "MsgPreVote": self.on_pre_vote,
            "MsgVote": self.on_vote,
            "MsgPreVoteResp": self.on_vote_response,
            "MsgVoteResp": self.on_vote_response,
            "MsgApp": self.on_append,
            "MsgHeartbeat": self.on_append,
            "MsgAppResp": self.on_response,
            "MsgHeartbeatResp": self.on_response,
            "MsgSnap": self.on_snapshot,
            "MsgTimeoutNow": self.on_timeout_now,
            "MsgProp": lambda _: self.propose(packet.entries[0].request),
            "MsgReadIndex": lambda _: self.begin_read(
                packet.read, packet.source if self.has("answers_relay") else packet.read.node
            ),
            "MsgReadIndexResp": self.on_read_index,
        }
        handlers[packet.kind](packet)

    def on_timeout_now(self, _order):
        if self.has("transfer_begins_with_pre_vote"):
            self.stand("MsgPreVote")
        elif not self.has("ignores_timeout_now"):
            self.stand("MsgVote", is_forced=not self.has("transfer_is_not_forced"))

    # Clients.

    def serve(self, request):
        is_transferring = self.role == "leader" and self.successor and not self.has("transfer_accepts_writes")
        if is_transferring or not (self.role == "leader" or (self.like_etcd and self.leader)):
            request.refuse()
        elif not request.is_write:
            self.begin_read(request, self.name)
        else:
            self.writes[request] = self.last + 1
            self.propose(request)

    def propose(self, request):
        entry = LogEntry(self.term, request.key, request.value, request)
        if self.role == "leader":
            self.log.append(entry)
            self.replicate()
            self.commit_replicated()
        elif self.leader:
            for _ in range(1 + self.has("forwards_twice")):
                self.send("MsgProp", self.leader, 0, entries=(entry,))

    def begin_read(self, request, origin):
        if self.role != "leader":
            if self.leader and (origin == self.name or not self.has("relays_no_read")):
                self.send("MsgReadIndex", self.leader, 0, read=request)
            if origin == self.name:
                self.latest_read = request
                self.world.schedule(TIMEOUT_S[0], self, lambda: request.outcome or self.begin_read(request, origin))
            return
        self.reads.append(Read(request, origin))
        self.serve_reads()

    def serve_reads(self):
        if self.log[self.commit].term < self.term and not self.has("reads_before_commit"):
            return
        for read in list(self.reads):
            if not read.round:
                read.index = self.commit
                joins = read is not self.reads[0] and self.has("read_joins_earlier_round")
                read.round = self.round = self.round + (not joins)
                self.send_heartbeats()
            peers = [peer for peer in self.peers if self.confirmed[peer] >= read.round]
            if self.is_majority(peers, "reads_without_quorum", learners_count=self.has("learner_confirms_read")):
                self.reads.remove(read)
                if read.origin == self.name:
                    self.await_apply(read)
                else:
                    self.send("MsgReadIndexResp", read.origin, index=read.index, read=read.request)

    def on_read_index(self, response):
        request = self.latest_read if self.has("uses_old_read_index") else response.read
        self.await_apply(Read(request, self.name, response.index))

    def await_apply(self, read):
        self.unapplied_reads.append(read)
        self.commit_until(self.commit)

    # Operators.

    def has_open_change(self):
        return any(entry.members for entry in self.log[self.commit + 1 :])

    def change_member(self, request):
        """Give the node ``request.key`` the vote ``request.value``, or remove it if that is None."""
        members = {
            node: votes for node, votes in {**self.members, request.key: request.value}.items() if votes is not None
        }
        is_promotion = request.value and request.key in self.members
        is_behind = is_promotion and self.match[request.key] < self.commit and not self.has("promotes_lagging_learner")
        if self.role != "leader" or is_behind or (self.has_open_change() and not self.has("overlaps_member_changes")):
            request.refuse()
            if not (is_behind and self.has("appends_refused_promotion")):
                return
        self.log.append(LogEntry(self.term, request=request, members=members))
        self.writes[request] = self.last
        self.replicate()
        self.commit_replicated()

    def transfer(self, request):
        self.successor = request.key
        if not self.has("transfer_never_ends"):
            self.world.schedule(TIMEOUT_S[0], self, lambda: setattr(self, "successor", None))
        self.hand_over()

    def hand_over(self):
        if self.role != "leader" or not self.successor:
            return
        if self.match[self.successor] == self.last or self.has("transfers_to_lagging_node"):
            self.send("MsgTimeoutNow", self.successor)
