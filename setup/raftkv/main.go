// raftkv: a small replicated key-value server on hashicorp/raft, for raftmon's runs.
//
// Clients speak lines of JSON (adapters/clients/line_client.py). A follower passes a request on to the leader, once. Every
// operation, reads too, goes through the log, so all are linearizable. Nothing is ever tried again.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

var version = "unknown"

type settings struct {
	Name        string            `json:"name"`
	Bind        string            `json:"bind"`
	Advertise   string            `json:"advertise"`
	Serve       string            `json:"serve"`
	Folder      string            `json:"folder"`
	Peers       map[string]string `json:"peers"` // name -> Raft address
	Join        bool              `json:"join"`  // wait to be added to a cluster that exists already
	ElectionMs  int               `json:"election_ms"`
	HeartbeatMs int               `json:"heartbeat_ms"`
	Threshold   uint64            `json:"snapshot_threshold"`
	IntervalMs  int               `json:"snapshot_interval_ms"`
	Trailing    uint64            `json:"trailing_logs"`
	InLoop      bool              `json:"heartbeats_in_loop"` // else the transport answers them beside Raft's main loop
}

// inLoop is a transport that hands heartbeats to Raft's main loop, like every other request.
type inLoop struct{ *raft.NetworkTransport }

func (inLoop) SetHeartbeatHandler(func(raft.RPC)) {}

type server struct {
	settings settings
	raft     *raft.Raft
	store    *store
	forward  *forwarder
	logs     raft.LogStore
}

func fail(format string, values ...interface{}) {
	fmt.Fprintf(os.Stderr, "raftkv: "+format+"\n", values...)
	os.Exit(1)
}

func start(chosen settings) (*server, error) {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(chosen.Name)
	config.HeartbeatTimeout = time.Duration(chosen.HeartbeatMs) * time.Millisecond
	config.ElectionTimeout = time.Duration(chosen.ElectionMs) * time.Millisecond
	config.LeaderLeaseTimeout = config.HeartbeatTimeout / 2
	config.SnapshotThreshold = chosen.Threshold
	config.SnapshotInterval = time.Duration(chosen.IntervalMs) * time.Millisecond
	config.TrailingLogs = chosen.Trailing
	if err := os.MkdirAll(chosen.Folder, 0o755); err != nil {
		return nil, err
	}
	advertise, err := net.ResolveTCPAddr("tcp", chosen.Advertise)
	if err != nil {
		return nil, err
	}
	transport, err := raft.NewTCPTransport(chosen.Bind, advertise, 3, 2*time.Second, os.Stderr)
	if err != nil {
		return nil, err
	}
	logs, err := openLog(filepath.Join(chosen.Folder, "raft.db"))
	if err != nil {
		return nil, err
	}
	snapshots, err := raft.NewFileSnapshotStore(chosen.Folder, 2, os.Stderr)
	if err != nil {
		return nil, err
	}
	known, err := raft.HasExistingState(logs, logs, snapshots)
	if err != nil {
		return nil, err
	}
	if !known && !chosen.Join { // every node begins with the same configuration, which hashicorp/raft allows
		var members raft.Configuration
		for name, address := range chosen.Peers {
			members.Servers = append(members.Servers,
				raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(address)})
		}
		sortServers(members.Servers)
		if err := raft.BootstrapCluster(config, logs, logs, snapshots, transport, members); err != nil {
			return nil, err
		}
	}
	kept := newStore()
	var carrier raft.Transport = transport
	if chosen.InLoop {
		carrier = inLoop{transport}
	}
	node, err := raft.NewRaft(config, kept, logs, logs, snapshots, carrier)
	if err != nil {
		return nil, err
	}
	return &server{chosen, node, kept, newForwarder(), logs}, nil
}

func sortServers(servers []raft.Server) {
	for i := range servers {
		for j := i + 1; j < len(servers); j++ {
			if servers[j].ID < servers[i].ID {
				servers[i], servers[j] = servers[j], servers[i]
			}
		}
	}
}

func (s *server) serve(connection net.Conn) {
	defer connection.Close()
	reader := bufio.NewReaderSize(connection, 1<<16)
	for {
		line, err := reader.ReadBytes('\n')
		if err != nil {
			return
		}
		var asked request
		if json.Unmarshal(line, &asked) != nil {
			return
		}
		answer := s.answer(asked)
		answer.ID = asked.ID
		out, err := json.Marshal(answer)
		if err != nil {
			return
		}
		if _, err := connection.Write(append(out, '\n')); err != nil {
			return
		}
	}
}

func (s *server) answer(asked request) reply {
	switch asked.Op {
	case "status":
		return s.status()
	case "transfer":
		if err := s.transfer(asked.Key); err != nil {
			return reply{Error: "TRANSFER", Why: err.Error()}
		}
		return reply{}
	case "members":
		members, err := s.members()
		if err != nil {
			return reply{Error: "MEMBERS", Why: err.Error()}
		}
		out, _ := json.Marshal(members)
		return reply{Value: out}
	case "snapshot":
		if err := s.raft.Snapshot().Error(); err != nil {
			return reply{Error: "SNAPSHOT", Why: err.Error()}
		}
		return reply{}
	case "contents":
		return reply{Value: s.store.contents(asked.Key, asked.Limit)}
	case "log":
		return reply{Value: s.entries(asked.Limit)}
	case "add_member", "remove_member":
		if s.raft.State() == raft.Leader {
			return s.change(asked)
		}
		return s.pass(asked)
	case "read", "write", "cas":
		return s.carryOut(asked)
	}
	return reply{Error: "UNKNOWN_OPERATION", Why: asked.Op}
}

// carryOut puts an operation into the log. Whether this node leads is left to the library, which says ErrNotLeader.
func (s *server) carryOut(asked request) reply {
	data, err := json.Marshal(command{asked.Op, asked.Key, asked.Value, asked.Expected, asked.New})
	if err != nil {
		return reply{Error: "UNKNOWN_OPERATION", Why: err.Error()}
	}
	future := s.raft.Apply(data, 2*time.Second)
	switch err := future.Error(); err {
	case nil:
		return future.Response().(reply)
	case raft.ErrNotLeader:
		return s.pass(asked)
	default:
		return refusal(err)
	}
}

// pass hands a request on to the leader, once.
func (s *server) pass(asked request) reply {
	if asked.Forwarded {
		return reply{Error: "NOT_LEADER"}
	}
	leader := string(s.raft.Leader())
	if leader == "" || leader == s.settings.Advertise {
		return reply{Error: "NO_LEADER"}
	}
	return s.forward.ask(s.serves(leader), asked)
}

// entries are the newest of this node's own log, oldest first.
func (s *server) entries(limit int) json.RawMessage {
	type entry struct {
		Index uint64 `json:"index"`
		Term  uint64 `json:"term"`
		Type  string `json:"type"`
		Data  string `json:"data"`
	}
	first, _ := s.logs.FirstIndex()
	last, _ := s.logs.LastIndex()
	if limit > 0 && last > uint64(limit) && first+uint64(limit) <= last {
		first = last - uint64(limit) + 1
	}
	found := []entry{}
	for index := first; index > 0 && index <= last; index++ {
		var held raft.Log
		if s.logs.GetLog(index, &held) == nil {
			found = append(found, entry{held.Index, held.Term, fmt.Sprint(held.Type), string(held.Data)})
		}
	}
	out, _ := json.Marshal(found)
	return out
}

func refusal(err error) reply {
	switch err {
	case raft.ErrNotLeader:
		return reply{Error: "NOT_LEADER"}
	case raft.ErrEnqueueTimeout:
		return reply{Error: "NOT_QUEUED"}
	case raft.ErrLeadershipTransferInProgress:
		return reply{Error: "TRANSFERRING"}
	}
	return reply{Error: "LOST", Why: err.Error()}
}

// serves is where the node with that Raft address serves requests: every node does at the same port.
func (s *server) serves(address string) string {
	host, _, err := net.SplitHostPort(address)
	_, port, other := net.SplitHostPort(s.settings.Serve)
	if err != nil || other != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// members is the newest configuration that the node knows: name -> Raft address.
func (s *server) members() (map[string]string, error) {
	future := s.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, err
	}
	found := map[string]string{}
	for _, member := range future.Configuration().Servers {
		found[string(member.ID)] = string(member.Address)
	}
	return found, nil
}

// change adds or removes the voter named Key; of one to be added, Value is the Raft address.
func (s *server) change(asked request) reply {
	var future raft.IndexFuture
	if asked.Op == "add_member" {
		var address string
		if err := json.Unmarshal(asked.Value, &address); err != nil {
			return reply{Error: "UNKNOWN_OPERATION", Why: err.Error()}
		}
		future = s.raft.AddVoter(raft.ServerID(asked.Key), raft.ServerAddress(address), 0, 2*time.Second)
	} else {
		future = s.raft.RemoveServer(raft.ServerID(asked.Key), 0, 2*time.Second)
	}
	if err := future.Error(); err != nil {
		return refusal(err)
	}
	return reply{}
}

// transfer hands leadership to the node of that name, or to whom hashicorp/raft chooses where there is none.
func (s *server) transfer(name string) error {
	members, err := s.members()
	if err != nil {
		return err
	}
	if address, known := members[name]; known {
		return s.raft.LeadershipTransferToServer(raft.ServerID(name), raft.ServerAddress(address)).Error()
	}
	return s.raft.LeadershipTransfer().Error()
}

func (s *server) status() reply {
	term, _ := strconv.ParseUint(s.raft.Stats()["term"], 10, 64)
	state := map[string]interface{}{
		"leader": s.raft.State() == raft.Leader, "term": term, "applied": s.raft.AppliedIndex(),
		"last_index": s.raft.LastIndex(), "stats": s.raft.Stats(), "keys": s.store.size(),
		"now_ns": time.Now().UnixNano(),
	}
	out, _ := json.Marshal(state)
	return reply{Value: out}
}

func main() {
	said := flag.Bool("version", false, "print the version of hashicorp/raft and end")
	flag.Parse()
	if *said {
		fmt.Println("raftkv on hashicorp/raft", version)
		return
	}
	if flag.NArg() != 1 {
		fail("give the path of one configuration file")
	}
	text, err := os.ReadFile(flag.Arg(0))
	if err != nil {
		fail("%v", err)
	}
	var chosen settings
	if err := json.Unmarshal(text, &chosen); err != nil {
		fail("%s: %v", flag.Arg(0), err)
	}
	node, err := start(chosen)
	if err != nil {
		fail("%v", err)
	}
	listener, err := net.Listen("tcp", chosen.Serve)
	if err != nil {
		fail("%v", err)
	}
	for {
		connection, err := listener.Accept()
		if err != nil {
			fail("%v", err)
		}
		go node.serve(connection)
	}
}
