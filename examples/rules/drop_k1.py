"""Drop the first append of each write of k1 to n2. The leader has to send it again."""

from raftmon.rules import Action, MessageView, drop

match = "*->n2 MsgApp"
seen: set[int] = set()


def message(view: MessageView) -> Action | None:
    if "k1" in view.keys and view.index not in seen:
        seen.add(view.index)
        return drop()
    return None
