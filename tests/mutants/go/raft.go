// The seeded bugs of the Raft library that need more than one expression. etcd_edits.py inserts the calls.
package raft

import (
	"slices"

	"go.etcd.io/raft/v3/quorum"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A process has one Raft node, and one goroutine steps it.
var (
	grantsReceived int                   // in this election, with copies
	earlierMatch   = map[uint64]uint64{} // by follower, from the node's last time as leader
	hadLeader      bool
)

// seededReceive may change a message before the node handles it. It returns whether the node skips the message.
func (r *raft) seededReceive(m *pb.Message) bool {
	hadLeader = hadLeader || r.lead != None
	switch {
	case m.Term == 0 || m.From == r.id || IsLocalMsg(m.Type):
		return false
	case m.Term < r.Term:
		if r.seededAcceptsOlderTerm(m) {
			m.Term = r.Term
		}
		return false
	case m.Term > r.Term:
		return r.seededLaterTerm(m)
	default:
		return r.seededSameTerm(m)
	}
}

func (r *raft) seededAcceptsOlderTerm(m *pb.Message) bool {
	switch m.Type {
	case pb.MsgApp:
		return r.state != StateLeader && bug("accepts_old_append")
	case pb.MsgHeartbeat:
		return r.state != StateLeader && bug("accepts_old_heartbeat")
	case pb.MsgSnap:
		return r.state != StateLeader && bug("accepts_old_leaders_snapshot")
	case pb.MsgVoteResp:
		return r.state == StateCandidate && !m.Reject && bug("counts_old_vote")
	case pb.MsgAppResp:
		return r.state == StateLeader && !m.Reject && m.Index <= r.raftLog.lastIndex() && bug("counts_old_ack")
	case pb.MsgVote:
		if r.raftLog.isUpToDate(entryID{term: m.LogTerm, index: m.Index}) && bug("votes_in_old_term") {
			r.send(pb.Message{To: m.From, Term: m.Term, Type: pb.MsgVoteResp})
		}
	}
	return false
}

func (r *raft) seededLaterTerm(m *pb.Message) bool {
	switch m.Type {
	case pb.MsgAppResp, pb.MsgHeartbeatResp:
		return r.state == StateLeader && bug("ignores_term_of_response")
	case pb.MsgApp, pb.MsgHeartbeat:
		return r.state == StateLeader && bug("ignores_new_leader")
	case pb.MsgPreVote:
		if hadLeader && r.lead == None && bug("pre_vote_raises_term") {
			r.becomeFollower(m.Term, None)
		}
	}
	return false
}

func (r *raft) seededSameTerm(m *pb.Message) bool {
	switch m.Type {
	case pb.MsgApp, pb.MsgHeartbeat:
		return r.state == StateCandidate && bug("candidate_ignores_leader")
	case pb.MsgTimeoutNow:
		if r.state == StateFollower && bug("transfer_begins_with_pre_vote") {
			r.hup(campaignPreElection)
			return true
		}
		return bug("ignores_timeout_now")
	case pb.MsgPreVoteResp:
		if r.state == StateCandidate && !m.Reject && bug("counts_pre_vote") {
			m.Type = pb.MsgVoteResp
		}
	case pb.MsgVoteResp:
		if r.state == StateCandidate && m.Reject && bug("counts_refused_vote") {
			m.Reject = false
		}
	case pb.MsgAppResp:
		if r.state == StateLeader && m.Reject {
			m.Reject = !bug("counts_refused_append")
			return bug("never_goes_back")
		}
		follower := r.trk.Progress[m.From]
		if r.state == StateLeader && follower != nil && m.Index+1 < follower.Next && bug("ack_counts_for_all_sent") {
			m.Index = follower.Next - 1
		}
	case pb.MsgHeartbeatResp:
		pending := r.readOnly.lastPendingRequestCtx()
		if pending != "" && len(m.Context) == 0 && bug("old_heartbeat_confirms_read") {
			m.Context = []byte(pending)
		}
	}
	return false
}

// seededSleeps returns whether a node lets its election timeout pass. The first election works, so that clusters start.
func (r *raft) seededSleeps() bool {
	if r.state == StateFollower {
		return r.lead != None && bug("follower_never_campaigns")
	}
	return hadLeader && r.state == StateCandidate && bug("candidate_never_retries")
}

func (r *raft) seededMayVoteAgain() bool {
	if r.Vote == r.id {
		return r.state != StateLeader && bug("candidate_votes_for_rival")
	}
	return r.Vote != None && bug("votes_twice")
}

func (r *raft) seededUpToDate(kind pb.MessageType, candidate entryID, correct bool) bool {
	own := r.raftLog.lastEntryID()
	longEnough := candidate.index >= own.index
	switch {
	case !correct && bug("vote_ignores_log"):
		return true
	case !correct && kind == pb.MsgPreVote && bug("pre_vote_ignores_log"):
		return true
	case correct && !longEnough && bug("vote_needs_long_log"):
		return false
	case correct != longEnough && bug("vote_compares_length"):
		return longEnough
	case !correct && candidate.term == own.term && bug("vote_compares_term"):
		return true
	case !correct && candidate.index >= r.raftLog.committed && bug("vote_compares_commit"):
		return true
	}
	return correct
}

func (r *raft) seededElectionResult(m pb.Message, granted int, correct quorum.VoteResult) quorum.VoteResult {
	if r.state != StateCandidate || m.Reject || correct == quorum.VoteWon {
		return correct
	}
	grantsReceived++
	voters := len(r.trk.Voters[0])
	switch {
	case granted == voters/2 && bug("wins_without_majority"),
		2*granted == voters && bug("wins_with_half"),
		2*grantsReceived > voters && bug("counts_vote_twice"):
		return quorum.VoteWon
	}
	return correct
}

// seededTakeOffice runs before a new leader appends its first entry.
func (r *raft) seededTakeOffice() {
	log := r.raftLog
	for id, match := range earlierMatch {
		follower := r.trk.Progress[id]
		if follower != nil && id != r.id && match > log.committed && bug("keeps_match_index") {
			follower.Match = match
		}
	}
	if log.lastIndex() == log.committed {
		return
	}
	if bug("leader_overwrites_own_log") {
		for index, last := log.committed+1, log.lastIndex(); index <= last; index++ {
			log.append(pb.Entry{Term: r.Term, Index: index})
		}
	}
	if bug("new_leader_commits_its_log") {
		log.commitTo(log.lastIndex())
	}
}

// seededCommit returns whether the leader has committed an entry that it must not commit.
func (r *raft) seededCommit() bool {
	var ofVoters, ofAll []uint64
	for id, progress := range r.trk.Progress {
		earlierMatch[id] = progress.Match
		ofAll = append(ofAll, progress.Match)
		if !progress.IsLearner {
			ofVoters = append(ofVoters, progress.Match)
		}
	}
	log := r.raftLog
	correct := r.trk.Committed()
	commits := func(matches []uint64, copies int, isOn func() bool) bool {
		slices.Sort(matches)
		entry := entryID{term: r.Term, index: matches[len(matches)-max(copies, 1)]}
		return entry.index > max(correct, log.committed) && log.matchTerm(entry) && isOn() && log.maybeCommit(entry)
	}

	if correct > log.committed && !log.matchTerm(entryID{term: r.Term, index: correct}) && bug("commits_old_term") {
		log.commitTo(correct)
		return true
	}
	voters := len(ofVoters)
	return commits(ofVoters, voters/2, func() bool { return bug("commits_without_majority") }) ||
		commits(ofVoters, (voters+1)/2, func() bool { return bug("commits_with_half") }) ||
		commits(ofAll, voters/2+1, func() bool { return bug("counts_learner") })
}

// seededAppend returns whether a follower has handled an append wrongly, and has answered it.
func (r *raft) seededAppend(m *pb.Message) bool {
	log := r.raftLog
	if m.Index < log.committed {
		return false
	}
	end := m.Index + uint64(len(m.Entries))
	acknowledge := func(index uint64) bool {
		r.send(pb.Message{To: m.From, Type: pb.MsgAppResp, Index: index})
		return true
	}

	if m.Index > log.lastIndex() {
		isAccepted := bug("accepts_gap") || len(m.Entries) == 0 && bug("accepts_empty_append")
		return isAccepted && acknowledge(end)
	}
	if ownTerm, _ := log.term(m.Index); ownTerm != m.LogTerm {
		if bug("ignores_previous_term") {
			m.LogTerm = ownTerm
		}
		return false
	}

	conflict := log.findConflict(m.Entries)
	if conflict != 0 && conflict <= log.lastIndex() && bug("keeps_conflicting_entries") {
		if end > log.lastIndex() {
			log.append(m.Entries[log.lastIndex()-m.Index:]...)
		}
		log.commitTo(min(m.Commit, end))
		return acknowledge(end)
	}
	if conflict == 0 && end < log.lastIndex() && len(m.Entries) > 0 && bug("cuts_log_at_late_append") {
		log.append(m.Entries...)
	}
	if m.Commit < end && bug("follower_commits_at_once") {
		m.Commit = end
	}
	return false
}

// seededHeartbeatCommit returns the commit index of a heartbeat, which proves nothing about the follower's log.
func (r *raft) seededHeartbeatCommit(correct uint64) uint64 {
	if correct < r.raftLog.committed && bug("commits_unmatched_entries") {
		return r.raftLog.committed
	}
	return correct
}

// seededRestart runs after a node has loaded its term, vote and commit index.
func (r *raft) seededRestart() {
	last := r.raftLog.lastEntryID()
	if r.Vote != None && bug("forgets_vote") {
		r.Vote = None
	}
	if r.Term > last.term && bug("forgets_term") {
		r.Term = last.term
		r.Vote = None
	}
	if last.index > r.raftLog.committed && bug("restart_commits_log") {
		r.raftLog.committed = last.index
	}
}

// seededLearnerCampaigns is asked at each tick, and once more after a timeout has reset the timer.
func (r *raft) seededLearnerCampaigns() bool {
	return (r.pastElectionTimeout() || r.electionElapsed == 0) && bug("learner_campaigns")
}

func (r *raft) seededAllowsChange() bool {
	if r.committedEntryInCurrentTerm() {
		return bug("overlaps_member_changes")
	}
	return bug("changes_members_before_commit")
}

// seededBeginChange makes a removal effective at once, as the thesis does, but without a way back.
func (r *raft) seededBeginChange(change pb.ConfChangeV2) {
	if len(change.Changes) == 1 && change.Changes[0].Type == pb.ConfChangeRemoveNode && bug("keeps_replaced_change") {
		r.applyConfChange(change)
	}
}

func (r *raft) seededSnapshotMembers(correct pb.ConfState) pb.ConfState {
	own := r.trk.ConfState()
	if r.trk.Progress[r.id] != nil && own.Equivalent(correct) != nil && bug("ignores_snapshot_members") {
		return own
	}
	return correct
}

func (r *raft) seededDiscardsLog(snapshotIndex uint64) bool {
	if snapshotIndex <= r.raftLog.committed {
		return bug("installs_old_snapshot")
	}
	return snapshotIndex < r.raftLog.lastIndex() && bug("snapshot_cuts_log")
}

// seededConfirmsRead returns whether the response to a heartbeat confirms a read that has no majority yet.
func (r *raft) seededConfirmsRead(response pb.Message) bool {
	if r.trk.Progress[response.From].IsLearner {
		return bug("learner_confirms_read")
	}
	confirmations := len(r.readOnly.recvAck(response.From, response.Context))
	return confirmations > 0 && confirmations == len(r.trk.Voters[0])/2 && bug("minority_confirms_read")
}

// seededRead returns whether the node has answered a read with its own commit index, without asking a quorum.
func (r *raft) seededRead(m pb.Message) bool {
	isLocal := m.From == None || m.From == r.id
	switch {
	case r.state != StateLeader && isLocal && bug("follower_reads_alone"),
		r.state == StateLeader && bug("reads_without_quorum"),
		r.state == StateLeader && isLocal && bug("own_reads_without_quorum"):
		if response := r.responseToReadIndexReq(m, r.raftLog.committed); !isLocal {
			r.send(response)
		}
		return true
	}
	return false
}
