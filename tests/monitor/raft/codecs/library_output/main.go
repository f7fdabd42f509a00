// Prints the messages of a short run of etcd-io/raft or hashicorp/raft, as encoding/json writes their structures.
//
//	go mod init samples && go get go.etcd.io/raft/v3@v3.6.0 github.com/hashicorp/raft@v1.7.3 && go mod tidy
//	go run . etcd > etcd.jsonl && go run . hashicorp > hashicorp.jsonl
//
// Each line has the `body` of a message, and what the library itself means by it.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	hashicorp "github.com/hashicorp/raft"
	etcd "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

type line struct {
	Source string `json:"source"`
	Target string `json:"target"`
	Kind   string `json:"kind"`
	Term   uint64 `json:"term"`
	Reject bool   `json:"reject"`
	Method string `json:"method,omitempty"`
	Body   any    `json:"body"`
}

var output = json.NewEncoder(os.Stdout)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func name(id uint64) string { return fmt.Sprint("n", id) }

// runEtcd lets n3 miss a write, so that its election fails, and the first append of the next leader is refused.
func runEtcd() {
	nodes := map[uint64]*etcd.RawNode{}
	stores := map[uint64]*etcd.MemoryStorage{}
	for id := uint64(1); id <= 3; id++ {
		stores[id] = etcd.NewMemoryStorage()
		members := raftpb.SnapshotMetadata{Index: 1, Term: 1, ConfState: raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
		check(stores[id].ApplySnapshot(raftpb.Snapshot{Metadata: members}))
		check(stores[id].SetHardState(raftpb.HardState{Term: 1, Commit: 1}))
		node, err := etcd.NewRawNode(&etcd.Config{
			ID: id, ElectionTick: 10, HeartbeatTick: 1, Storage: stores[id], MaxSizePerMsg: 4096, MaxInflightMsgs: 8,
			PreVote: id == 2, Logger: &etcd.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		})
		check(err)
		nodes[id] = node
	}
	deliver := func(cutOff uint64) {
		for round := 0; round < 30; round++ {
			id := uint64(round%3 + 1)
			ready := nodes[id].Ready()
			check(stores[id].Append(ready.Entries))
			nodes[id].Advance(ready)
			for _, m := range ready.Messages {
				if m.To != cutOff {
					check(output.Encode(line{name(m.From), name(m.To), m.Type.String(), m.Term, m.Reject, "", m}))
					check(nodes[m.To].Step(m))
				}
			}
		}
	}
	check(nodes[1].Campaign())
	deliver(0)
	nodes[1].Tick()
	deliver(0)
	check(nodes[2].Propose([]byte("forwarded")))
	deliver(3)
	check(nodes[3].Campaign())
	deliver(0)
	check(nodes[2].Campaign())
	deliver(0)
}

// tap prints the calls of a node. Its “cutOff“ peer is not reached.
type tap struct {
	*hashicorp.InmemTransport
	cutOff *hashicorp.ServerID
}

var calls sync.Mutex

func (t tap) call(peer hashicorp.ServerID, method, kind string, term uint64, request any, send func() (line, error)) error {
	calls.Lock()
	defer calls.Unlock()
	own := string(t.LocalAddr())
	if peer == *t.cutOff || own == string(*t.cutOff) {
		return io.EOF
	}
	response, err := send()
	if err == nil {
		response.Source, response.Target, response.Kind = string(peer), own, kind+"Resp"
		check(output.Encode(line{own, string(peer), kind, term, false, method, request}))
		check(output.Encode(response))
	}
	return err
}

func (t tap) AppendEntries(peer hashicorp.ServerID, address hashicorp.ServerAddress, request *hashicorp.AppendEntriesRequest, response *hashicorp.AppendEntriesResponse) error {
	return t.call(peer, "AppendEntries", "MsgApp", request.Term, request, func() (line, error) {
		err := t.InmemTransport.AppendEntries(peer, address, request, response)
		return line{Term: response.Term, Reject: !response.Success, Body: response}, err
	})
}

func (t tap) RequestVote(peer hashicorp.ServerID, address hashicorp.ServerAddress, request *hashicorp.RequestVoteRequest, response *hashicorp.RequestVoteResponse) error {
	return t.call(peer, "RequestVote", "MsgVote", request.Term, request, func() (line, error) {
		err := t.InmemTransport.RequestVote(peer, address, request, response)
		return line{Term: response.Term, Reject: !response.Granted, Body: response}, err
	})
}

func (t tap) RequestPreVote(peer hashicorp.ServerID, address hashicorp.ServerAddress, request *hashicorp.RequestPreVoteRequest, response *hashicorp.RequestPreVoteResponse) error {
	return t.call(peer, "RequestPreVote", "MsgPreVote", request.Term, request, func() (line, error) {
		err := t.InmemTransport.RequestPreVote(peer, address, request, response)
		return line{Term: response.Term, Reject: !response.Granted, Body: response}, err
	})
}

func (t tap) AppendEntriesPipeline(hashicorp.ServerID, hashicorp.ServerAddress) (hashicorp.AppendPipeline, error) {
	return nil, hashicorp.ErrPipelineReplicationNotSupported
}

// runHashicorp lets n3 miss a write, and then hands the leadership to n2, whose first append n3 refuses.
func runHashicorp() {
	var cutOff hashicorp.ServerID
	var members hashicorp.Configuration
	var transports []*hashicorp.InmemTransport
	for id := uint64(1); id <= 3; id++ {
		address, transport := hashicorp.NewInmemTransport(hashicorp.ServerAddress(name(id)))
		members.Servers = append(members.Servers, hashicorp.Server{ID: hashicorp.ServerID(address), Address: address})
		transports = append(transports, transport)
	}
	var nodes []*hashicorp.Raft
	for place, transport := range transports {
		for _, peer := range transports {
			transport.Connect(peer.LocalAddr(), peer)
		}
		config := hashicorp.DefaultConfig()
		config.LocalID, config.LogOutput, config.CommitTimeout = members.Servers[place].ID, io.Discard, time.Second
		config.HeartbeatTimeout = time.Duration(2+3*place) * time.Second
		config.ElectionTimeout = config.HeartbeatTimeout
		store, snapshots := hashicorp.NewInmemStore(), hashicorp.NewDiscardSnapshotStore()
		check(hashicorp.BootstrapCluster(config, store, store, snapshots, transport, members))
		node, err := hashicorp.NewRaft(config, &hashicorp.MockFSM{}, store, store, snapshots, tap{transport, &cutOff})
		check(err)
		nodes = append(nodes, node)
	}
	cut := func(peer hashicorp.ServerID) {
		calls.Lock()
		defer calls.Unlock()
		cutOff = peer
	}
	<-nodes[0].LeaderCh()
	time.Sleep(500 * time.Millisecond)
	cut("n3")
	check(nodes[0].Apply([]byte("missed"), 0).Error())
	check(nodes[0].LeadershipTransferToServer("n2", "n2").Error())
	<-nodes[1].LeaderCh()
	cut("")
	check(nodes[1].Apply([]byte("last"), 0).Error())
	time.Sleep(500 * time.Millisecond)
	calls.Lock()
}

func main() {
	map[string]func(){"etcd": runEtcd, "hashicorp": runHashicorp}[os.Args[1]]()
}
