// The log of all Raft messages that this process sends and receives, which tests/witness compares with raftmon's.
//
// If $WITNESS_FOLDER is set, each member appends lines of JSON to a file there that has its name. Times are
// CLOCK_MONOTONIC. A connection is named by the address of the end that dialled. No byte on the wire changes.
package rafthttp

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"hash/crc32"
	"log"
	"maps"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"
)

const (
	witnessTick       = 20 * time.Millisecond
	witnessValueBytes = 24
)

type fields = map[string]any

var witnessFile *os.File

func monotonicNs() int64 {
	var now unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	return now.Nano()
}

func witnessEvent(event string, timeNs int64, line fields) {
	if witnessFile == nil {
		return
	}
	line["event"], line["time_ns"] = event, timeNs
	text, _ := json.Marshal(line)
	witnessFile.Write(append(text, '\n'))
}

// StartWitness opens the log. Call it before the transport starts.
func StartWitness(name string, id types.ID) {
	folder := os.Getenv("WITNESS_FOLDER")
	if folder == "" {
		return
	}
	file, err := os.OpenFile(filepath.Join(folder, name+".jsonl"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		log.Fatalf("cannot write to WITNESS_FOLDER: %v", err)
	}
	witnessFile = file
	witnessEvent("start", monotonicNs(), fields{"id": id.String()})
	go witnessStalls()
}

// witnessStalls logs the times in which the process was paused or got no processor.
func witnessStalls() {
	for before := monotonicNs(); ; {
		time.Sleep(witnessTick)
		now := monotonicNs()
		if time.Duration(now-before) > 2*witnessTick {
			witnessEvent("stall", now, fields{"since_ns": before})
		}
		before = now
	}
}

// witnessDial returns a context whose request stores the local address of its connection.
func witnessDial(ctx context.Context, address *string) context.Context {
	store := func(info httptrace.GotConnInfo) { *address = info.Conn.LocalAddr().String() }
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: store})
}

// witnessPuts returns the key and the beginning of the value of each write in an entry.
func witnessPuts(entry raftpb.Entry) [][]string {
	found := [][]string{}
	var request etcdserverpb.InternalRaftRequest
	if entry.Type != raftpb.EntryNormal || request.Unmarshal(entry.Data) != nil {
		return found
	}
	puts := []*etcdserverpb.PutRequest{request.Put}
	for _, step := range request.Txn.GetSuccess() {
		puts = append(puts, step.GetRequestPut())
	}
	for _, put := range puts {
		if put != nil {
			found = append(found, []string{string(put.Key), string(put.Value[:min(witnessValueBytes, len(put.Value))])})
		}
	}
	return found
}

// witnessMessage logs a message just before it is encoded ("send"), or just after it was decoded ("receive").
func witnessMessage(event, channel, connection string, m *raftpb.Message) {
	witnessLine(event, m, fields{"channel": channel, "connection": connection})
}

// witnessLine logs a message, with the fields that say which way it took.
func witnessLine(event string, m *raftpb.Message, way fields) {
	if witnessFile == nil || isLinkHeartbeatMessage(m) {
		return
	}
	timeNs := monotonicNs()
	entries := []fields{}
	for _, entry := range m.Entries {
		puts := [][]string{}
		if m.Type == raftpb.MsgApp || m.Type == raftpb.MsgProp {
			puts = witnessPuts(entry)
		}
		checksum := crc32.ChecksumIEEE(entry.Data)
		entries = append(entries, fields{"index": entry.Index, "term": entry.Term, "checksum": checksum, "puts": puts})
	}
	var snapshotIndex uint64
	if m.Snapshot != nil {
		snapshotIndex = m.Snapshot.Metadata.Index
	}
	line := fields{
		"from": types.ID(m.From).String(), "to": types.ID(m.To).String(),
		"kind": m.Type.String(), "term": m.Term, "log_term": m.LogTerm, "index": m.Index, "commit": m.Commit,
		"reject": m.Reject, "reject_hint": m.RejectHint, "snapshot_index": snapshotIndex, "entries": entries,
		"context": hex.EncodeToString(m.Context[:min(32, len(m.Context))]),
	}
	maps.Copy(line, way)
	witnessEvent(event, timeNs, line)
}

// witnessDecoded logs the next message of a stream, or the error with which the stream ends.
func (cr *streamReader) witnessDecoded(m *raftpb.Message, err error) {
	line := fields{"channel": string(cr.typ), "connection": cr.dialler, "peer": cr.peerID.String()}
	if err == nil {
		witnessLine("receive", m, line)
		return
	}
	line["error"] = err.Error()
	witnessEvent("end", monotonicNs(), line)
}
