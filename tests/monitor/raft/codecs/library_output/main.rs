// Prints messages as serde_json writes the structures of Openraft, and the results of its example's HTTP handlers.
//
//     cargo init && cargo add serde_json openraft@0.9.26 --features openraft/serde && cargo run > openraft.jsonl
//
// Each line has the `body` of a message, and its meaning. A term is 1000 * term + node_id, as raftmon shows it.
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::{CommittedLeaderId, Entry, EntryPayload, LogId, Vote};
use serde_json::{json, Value};
use std::io::Cursor;

openraft::declare_raft_types!(Types: D = String, R = String);

fn print_call(ends: [&str; 2], method: &str, kind: &str, terms: [u64; 2], reject: bool, bodies: [Value; 2]) {
    let [source, target] = ends;
    let request = json!({"source": source, "target": target, "kind": kind, "term": terms[0], "reject": false,
        "method": method, "body": bodies[0]});
    let response = json!({"source": target, "target": source, "kind": format!("{kind}Resp"), "term": terms[1],
        "reject": reject, "body": {"Ok": bodies[1]}});
    println!("{request}\n{response}");
}

fn log_id(index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(index.min(1), index.min(1)), index)
}

fn ask(ends: [&str; 2], vote: Vote<u64>, last: u64, voter: Vote<u64>, terms: [u64; 2]) {
    let request = VoteRequest::new(vote, Some(log_id(last)));
    let response = VoteResponse { vote: voter, vote_granted: voter == vote, last_log_id: Some(log_id(last)) };
    print_call(ends, "/raft-vote", "MsgVote", terms, voter != vote, [json!(request), json!(response)]);
}

fn append(target: &str, first: u64, commit: Option<u64>, response: AppendEntriesResponse<u64>, term: u64) {
    let request = AppendEntriesRequest::<Types> {
        vote: Vote::new_committed(1, 1),
        prev_log_id: first.checked_sub(1).map(log_id),
        entries: vec![Entry { log_id: log_id(first), payload: EntryPayload::Normal(format!("write {first}")) }],
        leader_commit: commit.map(log_id),
    };
    let bodies = [json!(request), json!(response)];
    print_call(["n1", target], "/raft-append", "MsgApp", [1001, term], !response.is_success(), bodies);
}

fn main() {
    ask(["n1", "n2"], Vote::new(1, 1), 0, Vote::new(1, 1), [1001, 1001]);
    append("n2", 0, None, AppendEntriesResponse::Success, 1001);
    append("n2", 1, None, AppendEntriesResponse::Success, 1001);
    append("n2", 2, Some(1), AppendEntriesResponse::Success, 1001);
    append("n3", 2, Some(2), AppendEntriesResponse::Conflict, 1001);
    ask(["n2", "n3"], Vote::new(2, 2), 2, Vote::new(2, 3), [2002, 2003]);
    append("n3", 2, Some(2), AppendEntriesResponse::HigherVote(Vote::new(2, 3)), 2003);
}
