from raftmon.rules import Copy, Verdict

match = "n1->n2"

def packet(view):
    if view.payload_size > 100:
        late = Copy(due_ns=view.now_ns + 30_000_000)
        return Verdict((Copy(), late), comment="echo")
