// The seeded bugs of the server that need more than one expression. etcd_edits.py inserts the calls.
package etcdserver

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/apply"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// unless calls step, except if skip is true.
func unless(skip bool, step func() error) error {
	if skip {
		return nil
	}
	return step()
}

// seededBeforeWrite may send a follower's responses before its state is written.
func (r *raftNode) seededBeforeWrite(ready *raft.Ready, isLeader bool) {
	wal.SeededIsLeader.Store(isLeader)
	wal.SeededRespondsToLeader.Store(slices.ContainsFunc(ready.Messages, func(m raftpb.Message) bool {
		return m.Type == raftpb.MsgAppResp || m.Type == raftpb.MsgHeartbeatResp
	}))
	if isLeader {
		return
	}
	var later []raftpb.Message
	for _, m := range ready.Messages {
		switch {
		case m.Type == raftpb.MsgAppResp && len(ready.Entries) > 0 && bug("acks_before_write"),
			m.Type == raftpb.MsgVoteResp && !m.Reject && bug("votes_before_write"):
			r.transport.Send([]raftpb.Message{m})
		default:
			later = append(later, m)
		}
	}
	ready.Messages = later
}

// seededLog returns the entries that a node keeps at a restart.
func seededLog(entries []raftpb.Entry, state *raftpb.HardState) []raftpb.Entry {
	return slices.DeleteFunc(slices.Clone(entries), func(entry raftpb.Entry) bool {
		return state != nil && entry.Index > state.Commit && bug("forgets_uncommitted_entries")
	})
}

func isWrite(entry raftpb.Entry) bool {
	var request etcdserverpb.InternalRaftRequest
	if entry.Type != raftpb.EntryNormal || request.Unmarshal(entry.Data) != nil {
		return false
	}
	return request.Put != nil || request.Txn != nil
}

// seededBatch returns what a follower applies of committed entries. The bugs hit the last two adjacent writes.
func (s *EtcdServer) seededBatch(committed []raftpb.Entry) []raftpb.Entry {
	entries := slices.Clone(committed)
	for i := len(entries) - 1; i > 0 && !s.isLeader(); i-- {
		if !isWrite(entries[i]) || !isWrite(entries[i-1]) {
			continue
		}
		if bug("applies_out_of_order") {
			entries[i].Data, entries[i-1].Data = entries[i-1].Data, entries[i].Data
		}
		if bug("skips_entry") {
			entries[i].Data = nil
		}
		break
	}
	return entries
}

// seededChange returns the change of members that the Raft library gets. It ignores one without a node.
func (s *EtcdServer) seededChange(change raftpb.ConfChange, isReplayed bool) raftpb.ConfChange {
	isInitial := s.getTerm() <= 1
	switch {
	case isReplayed && !isInitial && bug("forgets_members"),
		change.Type == raftpb.ConfChangeRemoveNode && bug("counts_removed_member"):
		change.NodeID = raft.None
	}
	return change
}

func (s *EtcdServer) seededKeepsLeader(change raftpb.ConfChange) bool {
	return change.Type == raftpb.ConfChangeRemoveNode && change.NodeID == s.Lead() && bug("removed_leader_stays")
}

func (s *EtcdServer) seededRestore(snapshot backend.Backend) error {
	return unless(bug("ignores_snapshot_state"), func() error { return s.kv.Restore(snapshot) })
}

// seededAnswerWrite may acknowledge a proposed write whose entry is not applied.
func (s *EtcdServer) seededAnswerWrite(request context.Context, id uint64) {
	success := &apply.Result{Resp: &etcdserverpb.PutResponse{Header: &etcdserverpb.ResponseHeader{}}}
	if bug("answers_before_commit") {
		s.w.Trigger(id, success)
	}
	go func() {
		select {
		case <-request.Done():
		case <-s.firstCommitInTerm.Receive():
			if s.w.IsRegistered(id) && bug("acks_replaced_write") {
				s.w.Trigger(id, success)
			}
		}
	}()
}

// seededAnswerLaterReads may release the reads that arrived while an earlier read was being confirmed.
func (s *EtcdServer) seededAnswerLaterReads() {
	if len(s.readwaitc) > 0 && bug("read_joins_earlier_round") {
		s.readMu.Lock()
		defer s.readMu.Unlock()
		s.readNotifier.notify(nil)
		s.readNotifier = newNotifier()
	}
}
