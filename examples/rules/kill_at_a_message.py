"""Kill the leader from a worker thread when it first sends a write of the key k1, and drop its packets meanwhile.

raftmon run --fault none --duration 6 --rate 30 --rules examples/rules/kill_at_a_message.py
"""

from raftmon.rules import Action, Context, MessageView, PacketView, Task, Verdict, drop, work

run: Context
victim: str | None = None
task: Task | None = None


def configure(context: Context) -> None:
    global run
    run = context


def message(view: MessageView) -> Action | None:
    global victim, task
    if victim is None and view.kind == "MsgApp" and "k1" in view.keys:
        victim = view.source
        task = Task(f"kill {victim}", lambda: run.kill(view.source))
        return drop()
    return None


def packet(view: PacketView) -> Action | Verdict | None:
    if task is not None and victim in (view.source, view.target):
        # work() starts the task once, and drops the packet. So nothing passes until the node is dead.
        return drop() if task.ended else work(task)
    return None
