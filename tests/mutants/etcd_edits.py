"""The edits that put the seeded bugs into etcd. The functions whose names begin with ``seeded`` are in ``go/``."""

from __future__ import annotations

from tests.mutants.edits import Edit

VERSION = "3.6.18"
_RAFT = "vendor/go.etcd.io/raft/v3"
_SERVER = "vendor/go.etcd.io/etcd/server/v3"
_TRANSPORT = f"{_SERVER}/etcdserver/api/rafthttp"
MODULES = {"raft": _RAFT, "server": _SERVER, "client": "vendor/go.etcd.io/etcd/client/pkg/v3"}
"""The folder of each of etcd's Go modules in the module that is built."""

ADDED_FILES = {
    "switches.go": "seeded/switches.go",
    "raft.go": f"{_RAFT}/seeded.go",
    "server.go": f"{_SERVER}/etcdserver/seeded.go",
    "wal.go": f"{_SERVER}/storage/wal/seeded.go",
    "witness.go": f"{_TRANSPORT}/witness.go",
}
"""The place of each file of ``go/`` in the module that is built."""


def _begin(function: str, statement: str) -> Edit:
    """Return the edit that makes a statement the first one of a Go function."""
    return Edit("{\n", f"@{statement}\n", after=function)


_ELECTIONS = (
    _begin(") Step(", "if r.seededReceive(&m) { return nil }"),
    _begin(") becomeCandidate(", "grantsReceived = 0"),
    _begin(") becomeFollower(", 'if term == r.Term && r.Vote == r.id && bug("step_down_clears_vote") { r.Vote = 0 }'),
    Edit("r.pastElectionTimeout()", "@ && !r.seededSleeps()"),
    Edit("if canVote", "if (canVote || r.seededMayVoteAgain())"),
    Edit("r.raftLog.isUpToDate(candLastID)", "r.seededUpToDate(m.Type, candLastID, @)"),
    Edit(
        "lastEntryID()",
        '@\nif last.term < r.Term && bug("request_has_current_term") { last.term = r.Term }',
        after=") campaign(",
    ),
    Edit("switch res", "switch r.seededElectionResult(m, gr, res)"),
    Edit("&& inLease", '@ && !bug("votes_despite_leader")'),
    Edit("!r.trk.QuorumActive()", '@ && !bug("leads_without_quorum")'),
    Edit("case pb.MsgBeat:", '@\nif bug("sends_no_heartbeats") { return nil }'),
    Edit(
        "case pb.MsgHeartbeat:",
        '@\nif bug("heartbeat_keeps_timer") { defer func(ticks int) { r.electionElapsed = ticks }(r.electionElapsed) }',
        after="func stepFollower(",
    ),
    _begin(
        ") resetRandomizedElectionTimeout(",
        'if bug("fixed_election_timeout") { r.randomizedElectionTimeout = r.electionTimeout; return }',
    ),
)

_TRANSFER = (
    Edit("r.leadTransferee != None", '@ && !bug("transfer_never_ends")', after=") tickHeartbeat("),
    Edit("r.leadTransferee != None", '@ && !bug("transfer_accepts_writes")', after="func stepLeader("),
    Edit("lastIndex()", '@ || bug("transfers_to_lagging_node")', after="r.leadTransferee = leadTransferee"),
)

_REPLICATION = (
    _begin(") maybeCommit(", "if r.seededCommit() { return true }"),
    _begin(") handleAppendEntries(", "if r.seededAppend(&m) { return }"),
    Edit("traceBecomeLeader(r)", '@\nr.seededTakeOffice()\nif hadLeader && bug("no_entry_at_election") { return }'),
    Edit("r.sendAppend(m.From)", 'if !bug("never_resends") { @ }', after="case pb.MsgHeartbeatResp:"),
    Edit("min(pr.Match, r.raftLog.committed)", "r.seededHeartbeatCommit(@)"),
    _begin(
        ") handleHeartbeat(",
        'if end := r.raftLog.lastIndex(); m.Commit > end && bug("commits_unmatched_entries") { m.Commit = end }',
    ),
    Edit("r.loadState(hs)", "@\nr.seededRestart()"),
)

_MEMBERS = (
    Edit("if alreadyPending", "@ && !r.seededAllowsChange()"),
    Edit("traceChangeConfEvent(cc, r)", "@\nr.seededBeginChange(cc.AsV2())"),
    Edit("!pr.IsLearner", "(@ || r.seededLearnerCampaigns())", after=") promotable("),
)

_SNAPSHOTS = (
    _begin(") maybeSendSnapshot(", 'if pr.RecentActive && bug("sends_no_snapshot") { return false }'),
    Edit("<= r.raftLog.committed", "@ && !r.seededDiscardsLog(s.Metadata.Index)", after=") restore("),
    Edit("matchTerm(id)", "@ && !r.seededDiscardsLog(id.index)", after=") restore("),
    Edit("s.Metadata.ConfState", "r.seededSnapshotMembers(@)", after=") restore("),
)

_CLIENTS = (
    _begin("func sendMsgReadIndexResponse(", "if r.seededRead(m) { return }"),
    Edit("case pb.MsgReadIndex:", "@\nif r.seededRead(m) { return nil }", after="func stepFollower("),
    Edit("!r.committedEntryInCurrentTerm()", '@ && !bug("reads_before_commit")', after="func stepLeader("),
    Edit("!= quorum.VoteWon", "@ && !r.seededConfirmsRead(m)"),
    Edit("r.send(m)", '@\nif bug("forwards_twice") { @ }', after="func stepFollower("),
)

EDITS: dict[str, tuple[Edit, ...]] = {
    f"{_RAFT}/raft.go": (*_ELECTIONS, *_TRANSFER, *_REPLICATION, *_MEMBERS, *_SNAPSHOTS, *_CLIENTS),
    f"{_SERVER}/storage/wal/wal.go": (
        Edit("if w.unsafeNoSync", '@ || bug("never_syncs")', after=") sync("),
        Edit("mustSync :=", "previous := w.state\n@"),
        Edit("if mustSync {", "@\nif seededSkipsSync(previous, st, len(ents)) { return w.encoder.flush() }"),
    ),
    f"{_SERVER}/etcdserver/bootstrap.go": (Edit("Append(wal.ents)", "Append(seededLog(wal.ents, wal.st))"),),
    f"{_SERVER}/etcdserver/raft.go": (
        Edit("updateCommittedIndex(&ap, rh)", "@\nr.seededBeforeWrite(&rd, islead)"),
        Edit("r.storage.SaveSnap(rd.Snapshot)", 'unless(bug("snapshot_not_saved"), func() error { return @ })'),
    ),
    f"{_SERVER}/etcdserver/snapshot_merge.go": (
        _begin(") createMergedSnapshotMessage(", 'if bug("snapshot_has_wrong_term") { snapt-- }'),
    ),
    f"{_SERVER}/etcdserver/server.go": (
        Edit("s.apply(ents", "s.apply(s.seededBatch(ents)"),
        Edit("e.Index > index", '@ || isWrite(e) && bug("applies_twice")'),
        Edit("s.kv.Restore(newbe)", "s.seededRestore(newbe)"),
        Edit("oldbe.Close()", 'unless(bug("ignores_snapshot_state"), oldbe.Close)'),
        Edit("*s.r.ApplyConfChange(cc", "*s.r.ApplyConfChange(s.seededChange(cc, !bool(shouldApplyV3))"),
        _begin(") applyConfChange(", "if s.seededKeepsLeader(cc) { return false, nil }"),
        Edit("< readyPercentThreshold", '@ && !bug("promotes_lagging_learner")'),
    ),
    f"{_SERVER}/etcdserver/v3_server.go": (
        Edit("appliedIndex < confirmedIndex", '@ && !bug("reads_before_apply")'),
        Edit("[responseID]; !ok", '@ && !bug("uses_old_read_index")'),
        Edit("nr.notify(nil)", "@\ns.seededAnswerLaterReads()"),
        Edit("proposalsPending.Inc()", "@\nif r.Put != nil { s.seededAnswerWrite(cctx, id) }"),
    ),
}
"""The edits of each file."""

WITNESS_EDITS = {
    f"{_SERVER}/etcdserver/server.go": (
        Edit("tr := &rafthttp.Transport{", "rafthttp.StartWitness(cfg.Name, b.cluster.nodeID)\n@"),
    ),
    f"{_TRANSPORT}/stream.go": (
        Edit("type outgoingConn struct {", "@\ndialler string"),
        _begin("streamWriter) run(", "var dialler string"),
        Edit("<-cw.connc:", "@\ndialler = conn.dialler"),
        Edit("<-msgc:", '@\nwitnessMessage("send", string(t), dialler, &m)'),
        Edit("type streamReader struct {", "@\ndialler string"),
        Edit("cr.ctx", "witnessDial(@, &cr.dialler)", after="req.WithContext("),
        Edit("dec.decode()", "@\ncr.witnessDecoded(&m, err)"),
    ),
    f"{_TRANSPORT}/pipeline.go": (Edit("<-p.msgc:", '@\nwitnessMessage("send", "pipeline", "", &m)'),),
    f"{_TRANSPORT}/snapshot_sender.go": (
        _begin("snapshotSender) send(", 'witnessMessage("send", "snapshot", "", &merged.Message)'),
    ),
    f"{_TRANSPORT}/http.go": (
        Edit("&outgoingConn{", "@\ndialler: r.RemoteAddr,"),
        Edit("if err := h.r.Process(", 'witnessMessage("receive", "pipeline", "", &m)\n@', "pipelineHandler) Serve"),
        Edit("if err := h.r.Process(", 'witnessMessage("receive", "snapshot", "", &m)\n@', "snapshotHandler) Serve"),
    ),
}
"""The calls of ``go/witness.go``, which logs each Raft message for tests/witness. They seed no bug."""
