"""Variants of examples/my-raft: legal ones that no test may accuse, and faulty twins that differ in one step.

``python -m tests.mutants.variants FOLDER`` writes them all. The example's own bug is corrected in each.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.mutants.edits import Edit, apply_edits

_EXAMPLE = Path(__file__).parents[2] / "examples" / "my-raft"


@dataclass(frozen=True)
class ServerVariant:
    """Edits of the example's server and of its TOML file, and the directed tests that meet what they change.

    ``quote`` is a text that the row of the broken property must have. ``proto`` is the content of ``raft.proto``.
    """

    description: str
    tests: Sequence[str]
    server_edits: Sequence[Edit] = ()
    file_edits: Sequence[Edit] = ()
    quote: str = ""
    proto: str = ""


_CORRECTION = Edit(
    'request["lastLogIndex"] >= self.last_index',
    '(request["lastLogTerm"], request["lastLogIndex"]) >= (self.log[-1]["term"], self.last_index)',
)
_TIMEOUTS = "election_timeout_ms = [500, 1000]\n"
_ONLY_LEADER_ANSWERS = Edit(_TIMEOUTS, "@only_leader_answers = true\n")
_REFUSAL = 'return 503, {"error": "not leader", "leader": self.leader}'
_ACK = '"success": True}'

_OWN_VOTE_NOT_STORED = Edit("self.voted_for = self.address\n        self.persist()", "self.voted_for = self.address")
_OWN_TERM_NOT_STORED = Edit("self.observe_term(self.term + 1)", "self.term += 1\n        self.leader = None")
# The lock is held meanwhile, so the node neither responds nor counts a vote before it has stored its own.
_STORES_AFTER_ASKING = Edit(
    "self.votes = set()\n        self.count_vote", "time.sleep(0.1)\n        self.persist()\n        @"
)

_COUNTS_STORED_ENTRIES = (
    Edit("        self.recover()\n", "@        self.stored = self.last_index\n"),
    Edit("changed_index or len(self.log)", "min(@, self.stored + 1)"),
    Edit("os.fsync(self.journal.fileno())", "@\n        self.stored = self.last_index"),
    Edit(
        'if self.role == "leader":\n                    self.reset_timer()',
        "if self.stored < self.last_index:\n"
        "                    self.persist()\n"
        "                    self.commit_replicated()\n"
        "                @",
    ),
    Edit("def commit_replicated(self):", '@\n        if self.role != "leader":\n            return'),
)
_FOLLOWER_STORES_LATER = (
    *_COUNTS_STORED_ENTRIES,
    Edit("self.log[index:] = entries[offset:]", "replaces = index <= self.last_index\n                @"),
    Edit("self.persist(index)", "if replaces:\n                    @"),
)
_LEADER_STORES_LATER = (*_COUNTS_STORED_ENTRIES, Edit("        self.persist(self.last_index)\n", ""))
_STORED = "min(self.stored, previous + len(entries))"
# A call must stay open while a test holds its response and takes further steps.
_PATIENT_CALLS = Edit("CALL_S = 0.5", "CALL_S = 5.0")


def _report(field: str, value: str) -> Edit:
    return Edit(_ACK, f'"success": True, "{field}": {value}}}')


def _count(index: str) -> Edit:
    return Edit(
        "self.match_index[peer] = next_index - 1", f"self.match_index[peer] = max(self.match_index[peer], {index})"
    )


_TERM_CODING = """def encode(message):
    if "term" in message:
        message = dict(message)
        term, node = divmod(message.pop("term"), 1000)
        message["vote"] = {"leader_id": {"term": term, "node_id": node}, "committed": False}
    return json.dumps(message)


def decode(text):
    message = json.loads(text)
    if "vote" in message:
        leader_id = message.pop("vote")["leader_id"]
        message["term"] = 1000 * leader_id["term"] + leader_id["node_id"]
    return message


"""
_RANKS_TERMS = (
    Edit("json.dumps(request)", "encode(request)"),
    Edit("json.dumps(reply)", "encode(reply)"),
    Edit("json.load(connection.getresponse())", "decode(connection.getresponse().read())"),
    Edit("json.loads(self.rfile", "decode(self.rfile"),
    Edit("def call(peer", f"{_TERM_CODING}@"),
    Edit("self.term + 1", "1000 * (self.term // 1000 + 1) + 1 + sum(peer < self.address for peer in self.peers)"),
    Edit(
        "def request_vote(self, request):",
        '@\n        if (request["lastLogTerm"], request["lastLogIndex"]) < (self.log[-1]["term"], self.last_index):\n'
        '            return {"term": self.term, "voteGranted": False}',
    ),
    # A candidate that was refused for its log waits longer, as with Openraft's smaller_log_timeout. Otherwise its term,
    # which no voter adopts, stays ahead, and its refusals depose each candidate that could win.
    Edit(
        'if reply["voteGranted"] and',
        'if reply["term"] < request["term"]:\n'
        "                    self.reset_timer()\n"
        "                    self.election_due_s += 2 * ELECTION_S[1]\n"
        "                @",
    ),
)
_BISECTS_LOG = (
    Edit("        step = 1\n", "        next_index = max(1, next_index // 2)\n"),
    Edit("next_index - step)\n                    step *= 2", "next_index // 2)"),
    Edit("self.log[next_index:]", "self.log[next_index : next_index + 60]"),
)

_NO_FIRST_ENTRY = Edit("self.append(None)", "self.last_index + 1")
_ONE_ENTRY_PER_APPEND = Edit("self.log[next_index:]", "self.log[next_index : next_index + 1]")
_HEARTBEATS_DO_NOT_COUNT = Edit("self.match_index[peer] = next_index - 1", 'if request["entries"]: @')
_COMMITS_ANY_TERM = Edit('self.log[index]["term"] == self.term', "True")
_COUNTS_VOTES_AT_TIMEOUT = (
    Edit("ELECTION_S = (0.5, 1.0)", "ELECTION_S = (1.6, 2.4)"),
    Edit("self.count_vote(peer)", "self.votes.add(peer)"),
    Edit("self.start_election()", "self.count_vote(self.address) if self.has_won() else @"),
    Edit(
        "def start_election(self):",
        'def has_won(self):\n        return self.role == "candidate" and len(self.votes) >= self.majority\n\n    @',
    ),
)

_IS_STICKY = (
    Edit("        self.recover()\n", "@        self.heard_s = 0\n"),
    Edit('self.leader = request["leaderId"]', "@\n        self.heard_s = time.monotonic()"),
    Edit(
        "def request_vote(self, request):",
        '@\n        if self.role == "leader" or time.monotonic() < self.heard_s + ELECTION_S[0]:\n'
        '            return {"term": self.term, "voteGranted": False}',
    ),
)
_DECLARES_STICKY = Edit(_TIMEOUTS, "@traits.leader_stickiness = true\n")
_PRE_VOTE_METHODS = """def start_pre_vote(self):
        self.role = "pre-candidate"
        self.reset_timer()
        request = {"term": self.term + 1, "lastLogIndex": self.last_index, "lastLogTerm": self.log[-1]["term"]}
        for peer in self.peers:
            spawn(self.ask_for_pre_vote, peer, request)

    def ask_for_pre_vote(self, peer, request):
        if reply := call(peer, "/pre-vote", request):
            with self.changed:
                self.observe_term(reply["term"])
                if reply["voteGranted"] and self.role == "pre-candidate" and self.term + 1 == request["term"]:
                    self.start_election()

    def pre_vote(self, request):
        is_current = (request["lastLogTerm"], request["lastLogIndex"]) >= (self.log[-1]["term"], self.last_index)
        return {"term": self.term, "voteGranted": is_current and request["term"] > self.term}

    """
_PRE_VOTES_AMONG_THREE = (
    Edit("self.start_election()", "self.start_pre_vote()"),
    Edit("def start_election(self):", f"{_PRE_VOTE_METHODS}@"),
    Edit(
        'if self.path == "/req',
        'if self.path == "/pre-vote":\n                reply = raft.pre_vote(request)\n            el@',
    ),
    Edit("timeout=CALL_S", 'timeout=30 if path == "/request-vote" else CALL_S'),
)
_CLEARS_VOTE = Edit(
    'self.role = "follower"\n        self.leader = request',
    'if self.role != "follower": self.voted_for = None\n        @',
)

_ENDS_WRITES_SOON = Edit("COMMIT_S = 15.0", "COMMIT_S = 2.0")
_OWN_ENTRY_CHECK = 'self.log[index]["term"] != term'
_ACKS_ANY = Edit(
    'if command["key"] not in self.store:', 'if "value" in command:\n            return 200, command\n        @'
)
_FORGETS_OWN_ENTRIES = Edit(
    "self.term = term\n",
    '@            if self.role == "leader":\n'
    "                del self.log[self.commit_index + 1 :]\n"
    "                self.persist()\n",
)
_READS_AT_ONCE = Edit(
    "term = self.term\n        index = self.append(command)",
    'if "value" not in command:\n'
    '            value = self.store.get(command["key"])\n'
    '            return (200, {"value": value}) if value else (404, {"error": "key not found"})\n'
    "        @",
)


_ENVELOPE_PROTO = """syntax = "proto3";
message Envelope { string type = 1; string sender = 2; uint64 term = 3; bytes payload = 4; }
message Receipt {}
service Raft { rpc Send(Envelope) returns (Receipt); }
"""
_SEND_AND_RECEIVE = """import concurrent.futures, itertools, queue, grpc

TYPES, SERVICES = grpc.protos_and_services("raft.proto")
CALL_IDS = itertools.count(random.getrandbits(40))
REPLIES = {}
STUBS = {}


def connect(peer):
    options = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 100)]
    if peer not in STUBS:
        STUBS[peer] = SERVICES.RaftStub(grpc.insecure_channel(peer.replace(":8000", ":7000"), options))
    return STUBS[peer]


def send(peer, kind, content):
    envelope = TYPES.Envelope(type=kind, sender=sys.argv[1], term=content["term"], payload=json.dumps(content).encode())
    with contextlib.suppress(grpc.RpcError):
        connect(peer).Send(envelope, timeout=CALL_S, wait_for_ready=True)


def call(peer, path, request):
    call_id = next(CALL_IDS)
    REPLIES[call_id] = queue.Queue()
    send(peer, "RequestVote" if "vote" in path else "AppendEntries", {**request, "requestId": call_id})
    with contextlib.suppress(queue.Empty):
        return REPLIES[call_id].get(timeout=CALL_S)


class Inbox(SERVICES.RaftServicer):
    def __init__(self, raft):
        self.raft = raft

    def Send(self, envelope, context):
        content = json.loads(envelope.payload)
        if "inReplyTo" in content:
            REPLIES.get(content["inReplyTo"], queue.Queue()).put(content)
            return TYPES.Receipt()
        handle = self.raft.request_vote if envelope.type == "RequestVote" else self.raft.append_entries
        with self.raft.changed:
            reply = handle(content)
        spawn(send, envelope.sender, f"{envelope.type}Reply", {**reply, "inReplyTo": content["requestId"]})
        return TYPES.Receipt()


"""
_SENDS_ENVELOPES = (
    Edit("def spawn(", f"{_SEND_AND_RECEIVE}@"),
    Edit(
        "    server.serve_forever()",
        "    inbox = grpc.server(concurrent.futures.ThreadPoolExecutor(8))\n"
        "    SERVICES.add_RaftServicer_to_server(Inbox(server.raft), inbox)\n"
        '    inbox.add_insecure_port(f"{host}:7000")\n'
        "    inbox.start()\n@",
    ),
)


def _reset_timer_as(role: str, method: str) -> Edit:
    return Edit(f"def {method}(self, request):", f'@\n        if self.role == "{role}": self.reset_timer()')


_OF_OVERWRITES = ("overwritten_write_not_acknowledged", "self_overwritten_write_not_acknowledged")
_OF_KEPT_VOTES = ("vote_outlasts_leader", "own_vote_outlasts_candidacy")
_OF_FIGURE_8 = ("old_entry_not_committed_by_counting",)
_OF_CLIENTS = ("leader_alone_commits_nothing", "forwarded_write_appended_once")
_OF_ACKS = ("acknowledged_entry_is_durable", "ack_covers_only_its_entries")

LEGAL = {
    "ends_writes_soon": ServerVariant("a write times out after 2 s", _OF_OVERWRITES, [_ENDS_WRITES_SOON]),
    "ends_writes_with_term": ServerVariant(
        "a leader ends all open writes when it steps down (hashicorp/raft)",
        _OF_OVERWRITES,
        [
            Edit("self.term = term\n", "@            self.changed.notify_all()\n"),
            Edit("lambda: self.commit_index >= index", "@ or self.term != term"),
            Edit(_OWN_ENTRY_CHECK, "self.term != term"),
        ],
    ),
    "impatient_calls": ServerVariant(
        "a caller gives up before the shortest election timeout, so no response is late",
        ("old_vote_not_counted", "old_heartbeat_confirms_no_read"),
    ),
    "steps_down_with_new_timer": ServerVariant(
        "a candidate or leader starts a new timer when it steps down (hashicorp/raft)",
        (
            "granted_vote_resets_timer",
            "candidacy_resets_timer",
            "refused_append_resets_timer",
            "worse_log_in_later_term_keeps_timer",
            "old_candidate_keeps_timer",
            "old_leader_keeps_timer",
        ),
        [Edit("self.term = term\n", '@            if self.role != "follower": self.reset_timer()\n')],
    ),
    "sticky_leader": ServerVariant(
        "a leader ignores requests for votes, and never resigns",
        ("old_ack_not_counted", "minority_reads_nothing"),
        _IS_STICKY,
        [_DECLARES_STICKY, Edit(_TIMEOUTS, "@traits.refuses_silently = true\n")],
    ),
    "pre_votes": ServerVariant(
        "nodes ask for pre-votes, and a leader has no separate heartbeats",
        (*_OF_KEPT_VOTES, "no_pre_vote_for_shorter_log", "old_candidate_keeps_timer", "old_leader_keeps_timer"),
        _PRE_VOTES_AMONG_THREE,
    ),
    "begins_without_entry": ServerVariant(
        "a new leader appends nothing, and counts only the responses to appends with entries",
        (*_OF_FIGURE_8, "leader_steps_down_at_later_term", "candidate_follows_leader"),
        [_NO_FIRST_ENTRY, _HEARTBEATS_DO_NOT_COUNT],
    ),
    "follower_refuses": ServerVariant(
        "a follower answers clients with 'not leader'",
        ("forwarded_write_appended_once", "read_waits_for_apply", "new_leader_reads_after_commit"),
    ),
    "follower_fails": ServerVariant(
        "a follower answers clients with an error like any other (hraftd)",
        _OF_CLIENTS,
        [Edit(_REFUSAL, "return 500, {}")],
        [_ONLY_LEADER_ANSWERS],
    ),
    "asks_before_storing_term": ServerVariant(
        "a candidate asks for votes while it stores its term and its vote (etcd-io/raft with AsyncStorageWrites)",
        ("own_term_is_durable", "learned_term_is_durable", "term_of_append_is_durable", "vote_is_durable"),
        [_OWN_TERM_NOT_STORED, _OWN_VOTE_NOT_STORED, _STORES_AFTER_ASKING],
    ),
    "asks_before_storing_vote": ServerVariant(
        "a candidate stores its term, asks for votes, and then stores its own vote (hashicorp/raft)",
        ("own_term_is_durable",),
        [_OWN_VOTE_NOT_STORED, _STORES_AFTER_ASKING],
    ),
    "reports_stored_match": ServerVariant(
        "a follower responds at once with its last stored entry as matchIndex, and stores in the background",
        _OF_ACKS,
        [*_FOLLOWER_STORES_LATER, _report("matchIndex", _STORED), _count('reply["matchIndex"]'), _PATIENT_CALLS],
    ),
    "reports_stored_end": ServerVariant(
        "the same, with the field lastLogIndex (libraft)",
        _OF_ACKS[:1],
        [*_FOLLOWER_STORES_LATER, _report("lastLogIndex", _STORED), _count('reply["lastLogIndex"]')],
    ),
    "reports_previous_end": ServerVariant(
        "a follower reports where its log ended before the append, and the leader ignores that (hashicorp/raft)",
        _OF_ACKS[:1],
        [Edit('entries = request["entries"]', "end = self.last_index\n        @"), _report("lastLogIndex", "end")],
    ),
    "reports_whole_log": ServerVariant(
        "matchIndex is the end of the follower's log, also beyond the append, and the leader counts only the append",
        ("conflict_truncated",),
        [_report("matchIndex", "self.last_index")],
    ),
    "accepts_part": ServerVariant(
        "a follower takes only the first entry of an append, and says so (Openraft's PartialSuccess)",
        ("conflict_truncated", "leader_finds_matching_entry"),
        [
            Edit('entries = request["entries"]', "@[:1]"),
            _report("matchIndex", "previous + len(entries)"),
            Edit('next_index += len(request["entries"])', 'next_index = reply["matchIndex"] + 1'),
        ],
    ),
    "leader_stores_in_parallel": ServerVariant(
        "a leader sends an entry before it has stored it, and counts its own copy afterwards (thesis, 10.2.1)",
        ("leader_counts_only_durable_copy", "own_term_is_durable"),
        [*_LEADER_STORES_LATER, Edit("sorted([self.last_index,", "sorted([self.stored,")],
    ),
    "ranks_terms": ServerVariant(
        "a term includes its candidate's id, and a voter adopts it only with its vote (Openraft)",
        ("one_vote", "old_candidate_refused", "no_vote_for_shorter_log", "term_of_append_is_durable"),
        _RANKS_TERMS,
    ),
    "bisects_log": ServerVariant(
        "a new leader looks for a follower's last matching entry from the middle of its log (Openraft)",
        ("gap_refused", "previous_term_checked", "term_of_append_is_durable"),
        _BISECTS_LOG,
        [Edit(_TIMEOUTS, "@traits.append_entries = 60\ntraits.bisects_log = true\n")],
    ),
    "sends_envelopes": ServerVariant(
        "each request and response is a gRPC call of its own, whose envelope repeats the term of its JSON",
        ("vote_is_durable", "term_of_append_is_durable"),
        _SENDS_ENVELOPES,
        [Edit("python3", sys.executable), Edit(_TIMEOUTS, '@proto = "raft.proto"\n')],
        proto=_ENVELOPE_PROTO,
    ),
    "narrow_timeouts": ServerVariant(
        "election timeouts are random within a twentieth of the range that the file declares",
        ("timeouts_are_random",),
        [Edit("ELECTION_S = (0.5, 1.0)", "ELECTION_S = (1.0, 1.1)")],
        [Edit(_TIMEOUTS, "")],
    ),
}

FAULTY = {
    "acks_by_index": ServerVariant(
        "a write is acknowledged when any entry at its index is committed, unless it has timed out after 2 s",
        _OF_OVERWRITES[:1],
        [_ENDS_WRITES_SOON, Edit(_OWN_ENTRY_CHECK, f'{_OWN_ENTRY_CHECK} and "value" not in command'), _ACKS_ANY],
    ),
    "leader_acks_by_index": ServerVariant(
        "the same, but only by a node that leads",
        _OF_OVERWRITES[1:],
        [_ENDS_WRITES_SOON, Edit(_OWN_ENTRY_CHECK, 'self.role != "leader"'), _ACKS_ANY],
    ),
    "searches_only_short_logs": ServerVariant(
        "a leader goes back only to the end of a follower's log, and forgets its uncommitted entries as it steps down",
        ("leader_finds_matching_entry",),
        [
            _FORGETS_OWN_ENTRIES,
            Edit('"success": False}', '"success": False, "lastLogIndex": self.last_index}', after="previous = request"),
            Edit("max(1, next_index - step)", 'min(next_index, reply.get("lastLogIndex", next_index) + 1)'),
            Edit("step *= 2", "self.changed.wait(HEARTBEAT_S)"),
        ],
    ),
    "reads_without_own_entry": ServerVariant(
        "a new leader appends nothing, and reads its store at once",
        ("new_leader_serves_reads",),
        [_NO_FIRST_ENTRY, _READS_AT_ONCE],
    ),
    "one_follower_confirms_read": ServerVariant(
        "a leader answers a read as soon as any follower has its entry",
        ("minority_reads_nothing",),
        [
            Edit("self.match_index[peer] = next_index - 1", "@\n                    self.changed.notify_all()"),
            Edit(
                "lambda: self.commit_index >= index",
                '@ or "value" not in command and max(self.match_index.values()) >= index',
            ),
        ],
    ),
    "counts_late_vote": ServerVariant(
        "a candidate counts a vote of an earlier term, and its calls wait long enough for one",
        ("old_vote_not_counted",),
        [_PATIENT_CALLS, Edit(' and self.term == request["term"]', "")],
    ),
    **{
        f"{role}_resets_timer_in_{test}": ServerVariant(
            f"only a {role} resets its timer before it checks a request", (test,), [_reset_timer_as(role, method)]
        )
        for role, method, test in (
            ("follower", "request_vote", "worse_log_in_later_term_keeps_timer"),
            ("follower", "request_vote", "old_candidate_keeps_timer"),
            ("follower", "append_entries", "old_leader_keeps_timer"),
            ("candidate", "request_vote", "old_candidate_keeps_timer"),
            ("candidate", "append_entries", "old_leader_keeps_timer"),
        )
    },
    "vote_keeps_timer": ServerVariant(
        "a granted vote does not reset the timer",
        ("granted_vote_resets_timer",),
        [Edit("            self.reset_timer()\n        return {", "        return {")],
    ),
    "hasty_candidate": ServerVariant(
        "a candidate starts its next election after a few ticks",
        ("candidacy_resets_timer",),
        [
            Edit(
                "self.reset_timer()\n\n        request",
                "self.election_due_s = time.monotonic() + 0.08\n        request",
            )
        ],
    ),
    "only_success_resets_timer": ServerVariant(
        "a follower resets its timer only if it accepts an append",
        ("refused_append_resets_timer",),
        [
            Edit("self.reset_timer()\n\n        previous", "previous"),
            Edit('entries = request["entries"]', "self.reset_timer()\n        @"),
        ],
    ),
    "later_term_resets_timer": ServerVariant(
        "a node resets its timer whenever it adopts a term, which its file does not declare",
        ("worse_log_in_later_term_keeps_timer",),
        [Edit("self.term = term\n", "@            self.reset_timer()\n")],
    ),
    "old_candidate_resets_timer": ServerVariant(
        "a node resets its timer at every request for a vote, and its file excuses only those of later terms",
        ("old_candidate_keeps_timer",),
        [Edit("def request_vote(self, request):", "@\n        self.reset_timer()")],
        [Edit(_TIMEOUTS, "@traits.later_term_resets_timer = true\n")],
    ),
    "old_leader_resets_timer": ServerVariant(
        "a node resets its timer before it checks the term of an append",
        ("old_leader_keeps_timer",),
        [Edit("def append_entries(self, request):", "@\n        self.reset_timer()")],
    ),
    "sticky_leader_keeps_matches": ServerVariant(
        "a leader ignores requests for votes, and keeps its matchIndex when it is elected again",
        ("old_ack_not_counted",),
        [*_IS_STICKY, Edit("dict.fromkeys(self.peers, 0)", "@ | self.match_index")],
        [_DECLARES_STICKY],
    ),
    "follower_clears_vote": ServerVariant(
        "with pre-vote, a node clears its vote when it becomes a follower again",
        _OF_KEPT_VOTES[:1],
        [*_PRE_VOTES_AMONG_THREE, _CLEARS_VOTE],
    ),
    "candidate_clears_vote": ServerVariant(
        "the same, for its own vote", _OF_KEPT_VOTES[1:], [*_PRE_VOTES_AMONG_THREE, _CLEARS_VOTE]
    ),
    "reads_before_waiting": ServerVariant(
        "a leader reads its store at once, and responds after the next commit",
        ("new_leader_reads_after_commit",),
        [
            Edit("index = self.append(command)", 'early = self.store.get(command["key"])\n        @'),
            Edit('{"value": self.store[command["key"]]}', '{"value": command.get("value", early)}'),
        ],
    ),
    "counts_resent_entry": ServerVariant(
        "a new leader appends nothing, and commits an old entry by counting once it has sent that entry itself",
        _OF_FIGURE_8,
        [_NO_FIRST_ENTRY, _HEARTBEATS_DO_NOT_COUNT, _COMMITS_ANY_TERM],
    ),
    "counts_single_entries": ServerVariant(
        "a leader commits old entries by counting, and sends one entry at a time, which its file does not declare",
        _OF_FIGURE_8,
        [_ONE_ENTRY_PER_APPEND, _COMMITS_ANY_TERM],
    ),
    "no_timer_after_leading": ServerVariant(
        "a leader stops its election timer, and does not start it when it steps down",
        ("leader_steps_down_at_later_term",),
        [
            Edit(
                '"leader":\n                    self.reset_timer()',
                '"leader":\n                    self.election_due_s = 1e99',
            )
        ],
    ),
    "stays_candidate": ServerVariant(
        "a candidate accepts the appends of its term's leader, but stays a candidate",
        ("candidate_follows_leader",),
        [
            Edit(
                'self.role = "follower"\n        self.leader = request["leaderId"]\n        self.reset_timer()',
                'if self.role == "follower":\n            self.reset_timer()',
            )
        ],
    ),
    "counts_refusals_at_timeout": ServerVariant(
        "a candidate counts its responses when its timer expires, and includes refusals",
        ("refusal_is_no_vote",),
        [*_COUNTS_VOTES_AT_TIMEOUT, Edit('reply["voteGranted"] and ', "")],
        [Edit(_TIMEOUTS, "election_timeout_ms = [500, 2400]\n")],
    ),
    "never_stores_own_term": ServerVariant(
        "a node stores its own term and vote only with its next entry, which it stores after sending it",
        ("own_term_is_durable",),
        [_OWN_TERM_NOT_STORED, _OWN_VOTE_NOT_STORED, Edit("        self.persist(self.last_index)\n", "")],
    ),
    "never_stores_term_of_append": ServerVariant(
        "a node stores a term that it learns from an append only with its next entry",
        ("term_of_append_is_durable",),
        [
            Edit("def observe_term(self, term):", "def observe_term(self, term, stores=True):"),
            Edit("self.persist()", "if stores: @", after="def observe_term"),
            Edit('self.observe_term(request["term"]', "@, stores=False", after="def append_entries"),
        ],
    ),
    "never_syncs_rename": ServerVariant(
        "a node stores its term and vote by a synced file and a rename, and does not sync the folder",
        ("learned_term_is_durable",),
        [
            Edit(
                "index = changed_index or len(self.log)",
                'with open("state.tmp", "w") as state:\n'
                "            state.write(json.dumps([self.term, self.voted_for]))\n"
                "            state.flush()\n"
                "            os.fsync(state.fileno())\n"
                '        os.rename("state.tmp", "state")\n'
                "        if changed_index is None:\n"
                "            return\n"
                "        @",
            ),
            Edit(
                'folder = os.open(".", os.O_RDONLY)',
                'if os.path.exists("state"):\n'
                '            self.term, self.voted_for = json.loads(Path("state").read_text())\n'
                "        @",
            ),
        ],
        quote="state.tmp renamed to state",
    ),
    "reports_unstored_match": ServerVariant(
        "a follower's matchIndex includes entries that it stores in the background",
        _OF_ACKS[:1],
        [*_FOLLOWER_STORES_LATER, _report("matchIndex", "previous + len(entries)"), _count('reply["matchIndex"]')],
    ),
    "one_timeout_per_node": ServerVariant(
        "each node has another constant as its election timeout",
        ("timeouts_are_random",),
        [
            Edit("random.uniform(*ELECTION_S)", "0.5 + 0.1 * sum(peer < self.address for peer in self.peers)"),
            # A coarse tick, a sync in each election and waits for a CPU would make the real timeouts vary after all.
            Edit(
                "    main(*sys.argv[1:])",
                '    with contextlib.suppress(OSError):\n        Path("/proc/self/autogroup").write_text("-15")\n@',
            ),
            Edit("TICK_S = 0.02", "TICK_S = 0.004"),
            Edit("os.fsync(self.journal.fileno())", ""),
        ],
    ),
    "reads_at_once": ServerVariant(
        "a leader reads its store without a commit, and its followers answer with an error like any other",
        ("new_leader_reads_after_commit",),
        [_READS_AT_ONCE, Edit(_REFUSAL, "return 500, {}")],
        [_ONLY_LEADER_ANSWERS],
    ),
}


READS_NEED_ALL = ServerVariant(
    "a leader answers a read only if all followers keep up",
    (),
    [
        Edit(
            'if command["key"] not in self.store:',
            'if "value" not in command and min(self.match_index.values()) < index - 8:\n'
            '            return 504, {"error": "no quorum"}\n'
            "        @",
        )
    ],
)


_FORWARD = """leader = self.leader
            self.changed.release()
            reply = leader and "hop" not in command and call(leader, "/forwarded", {**command, "hop": 1})
            self.changed.acquire()
            return 200, reply or {"status": "NO_LEADER", "found": False}"""
FORWARDS_ERRORS = ServerVariant(
    "followers forward, and every outcome has the status 200 and a word that no default pattern knows",
    (),
    [
        Edit(_REFUSAL, _FORWARD),
        Edit('504, {"error": "outcome unknown"}', '200, {"status": "TIMEOUT", "found": False}'),
        Edit('404, {"error": "key not found"}', '200, {"status": "ABSENT", "found": False}'),
        Edit('{"value": self.store', '{"status": "DONE", "value": self.store'),
    ],
    [Edit(_TIMEOUTS, "@missing = '\"found\": false'\n")],
)


def build_variant(variant: ServerVariant, folder: Path) -> Path:
    """Write a variant into a folder, and return its TOML file."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, edits in (("server.py", [_CORRECTION, *variant.server_edits]), ("my-raft.toml", variant.file_edits)):
        (folder / name).write_text(apply_edits((_EXAMPLE / name).read_text(), edits, name))
    if variant.proto:
        (folder / "raft.proto").write_text(variant.proto)
    return folder / "my-raft.toml"


if __name__ == "__main__":
    for variant_name, server_variant in (LEGAL | FAULTY).items():
        print(build_variant(server_variant, Path(sys.argv[1], variant_name)))
