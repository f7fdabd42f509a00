from raftmon.testing import accepted, replication


def test_an_entry_survives_its_leader(raft):
    old, new, third = raft.nodes
    raft.only(f"{old}->{new}", raft.heartbeats(old, third))  # the acknowledgement is dropped
    write = raft.propose(old, "color", "blue")
    ack = raft.expect(f"{new}->{old} MsgAppResp index >= {write.index}", accepted)

    raft.cluster.kill(old)
    raft.elect(new, third, also=[replication(new, third)])
    raft.allow_all()
    assert raft.read(new, "color") == "blue"
    raft.kept(f"{new} committed entry {write.index}", ack)
