"""Kill the leader from a worker thread when it first sends a write of the key k1, and drop its packets meanwhile.

raftmon run --fault none --duration 6 --rate 30 --rules examples/rules/kill_at_a_message.py
"""

from raftmon.rules import Task, drop, work

kill_node = None
victim = None
task = None


def configure(context):
    global kill_node
    kill_node = context.kill


def message(view):
    global victim, task
    if victim is None and view.kind == "MsgApp" and "k1" in view.keys:
        victim = view.source
        task = Task(f"kill {victim}", lambda: kill_node(victim))
        return drop()


def packet(view):
    if victim in (view.source, view.target):
        # work() starts the task once, and drops the packet. Afterwards, the dead node's resets are dropped too.
        return drop() if task.ended else work(task)
