// A server and a caller of net/rpc, for test_calls.py.
//
// It prints the server's port, and reads the port to call. For each further line "TERM SIZE" it makes a call.
// It prints "served TERM" at the server, and "answered TERM" or "failed TERM" at the caller.
package main

import (
	"encoding/gob"
	"fmt"
	"net"
	"net/rpc"
)

type Padding struct{ Parts [][]byte }

type Args struct {
	Term         int
	Pad          interface{} // gob defines its type in the middle of the first value
	LastLogIndex int
	LastLogTerm  int
}

type Reply struct {
	Term        int
	VoteGranted bool
}

type Raft struct{}

func (Raft) RequestVote(args Args, reply *Reply) error {
	fmt.Println("served", args.Term)
	*reply = Reply{args.Term, true}
	return nil
}

func call(client *rpc.Client, term, size int) {
	var reply Reply
	args := Args{term, Padding{[][]byte{make([]byte, size)}}, 1, 1}
	if client.Call("Raft.RequestVote", args, &reply) != nil {
		fmt.Println("failed", term)
		return
	}
	fmt.Println("answered", reply.Term)
}

func main() {
	gob.Register(Padding{})
	rpc.Register(Raft{})
	listener, _ := net.Listen("tcp", "127.0.0.1:0")
	fmt.Println(listener.Addr().(*net.TCPAddr).Port)
	go rpc.Accept(listener)

	var port, term, size int
	fmt.Scan(&port)
	client, _ := rpc.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	for {
		if _, err := fmt.Scan(&term, &size); err != nil {
			return
		}
		go call(client, term, size)
	}
}
