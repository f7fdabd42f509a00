"""Groups messages into rounds: a request, its copies to other nodes, and the responses to them.

Which of two followers answers first is chance, and so is whether the slower one answers before the leader's next
message. In the order of the recording, two runs of one test would thus differ in most lines. So a message is moved up
to its round, unless that is long ago, a node has been halted since, or it would overtake a message on its link.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from raftmon.driver.analysis.account.record import MOMENT_NS
from raftmon.driver.analysis.sequences.idle import Link, Message, get_content, get_link, get_reverse_link
from raftmon.driver.analysis.sequences.node_notes import NodeNote

_REQUESTS = {
    "MsgAppResp": ("MsgApp", "MsgSnap", "MsgHeartbeat"),
    "MsgHeartbeatResp": ("MsgHeartbeat",),
    "MsgVoteResp": ("MsgVote",),
    "MsgPreVoteResp": ("MsgPreVote",),
}


@dataclass
class Round:
    """Messages that belong together. ``number`` is its position among the rounds and the notes."""

    number: int
    time_ns: int
    requests: list[Message] = field(default_factory=list)
    responses: list[Message] = field(default_factory=list)


def group_rounds(items: Iterable[Message | NodeNote]) -> list[Round | NodeNote]:
    """Return the rounds of the messages, with the notes between them."""
    grouping = _Grouping()
    for item in items:
        if isinstance(item, NodeNote):
            grouping.add_note(item)
        elif item["kind"] in _REQUESTS:
            grouping.add_response(item)
        else:
            grouping.add_request(item)
    return grouping.items


class _Grouping:
    def __init__(self) -> None:
        self.items: list[Round | NodeNote] = []
        self._by_content: dict[tuple[Any, ...], Round] = {}
        self._unanswered: dict[Link, deque[tuple[Message, Round]]] = defaultdict(deque)
        self._last_numbers: dict[Link, int] = defaultdict(lambda: -1)

    def add_note(self, note: NodeNote) -> None:
        self.items.append(note)
        self._by_content.clear()
        self._unanswered.clear()

    def _begin_round(self, message: Message) -> Round:
        begun = Round(len(self.items), message["time_ns"])
        self.items.append(begun)
        return begun

    def add_request(self, message: Message) -> None:
        link, content = get_link(message), get_content(message)
        chosen = self._by_content.get(content)
        # A response may be the reason for this request, so the request must not overtake that either.
        earliest = max(self._last_numbers[link], self._last_numbers[get_reverse_link(message)]) + 1
        if chosen is None or chosen.number < earliest or message["time_ns"] - chosen.time_ns > MOMENT_NS:
            chosen = self._by_content[content] = self._begin_round(message)
        chosen.requests.append(message)
        self._last_numbers[link] = chosen.number
        if not message["arrival"]:
            self._unanswered[get_reverse_link(message)].append((message, chosen))

    def add_response(self, message: Message) -> None:
        link = get_link(message)
        unanswered = self._unanswered[link]
        while unanswered and message["time_ns"] - unanswered[0][0]["time_ns"] > MOMENT_NS:
            unanswered.popleft()

        chosen = None
        for position, (request, asked_in) in enumerate(unanswered):
            if _answers(message, request):
                del unanswered[position]
                chosen = asked_in
                break
        if chosen is None or chosen.number < self._last_numbers[link]:
            chosen = self._begin_round(message)
        chosen.responses.append(message)
        self._last_numbers[link] = chosen.number


def _answers(response: Message, request: Message) -> bool:
    if request["kind"] not in _REQUESTS[response["kind"]]:
        return False
    if response["kind"] != "MsgAppResp":
        return True
    last_index = request["snapshot_index"] or request["last_index"] or request["index"]
    return bool(last_index) and (response["reject"] or response["index"] == last_index)
