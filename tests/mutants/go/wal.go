// The seeded bugs of the write-ahead log. etcd_edits.py inserts the calls.
package wal

import (
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
)

// The server sets these before each write.
var SeededIsLeader, SeededRespondsToLeader atomic.Bool

// seededSkipsSync returns whether a write that must be synced is not.
func seededSkipsSync(previous, state raftpb.HardState, entries int) bool {
	if entries > 0 {
		return SeededIsLeader.Load() && bug("leader_does_not_sync")
	}
	return bug("vote_not_synced") ||
		state.Vote == 0 && bug("term_alone_not_synced") ||
		state.Term > previous.Term && SeededRespondsToLeader.Load() && bug("term_of_append_not_synced") ||
		state.Term == previous.Term && bug("vote_alone_not_synced")
}
