"""An object of a program with its client, which sends the requests of its steps and checks the responses."""

from __future__ import annotations

import contextlib
import select
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from raftmon.adapters.api_spec import RECREATE, ApiClient, ApiObject, Call, NotDone, Overtaken
from raftmon.adapters.base import Definite
from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind, response_detail, short
from raftmon.driver.testing.server_features.api_model import PossibleStates
from raftmon.driver.tools.search.api.faults import Nodes
from raftmon.driver.tools.search.api.program import RequestStep
from raftmon.setup.plugins.user_code import with_place

_TRIES = 6
_CREATE_TRIES = 20
_CREATE_PAUSE_S = 0.3
_RETRY_PAUSE_S = 0.05
_SETTLED_S = 12.0
"""How long after the last fault a request without a response may still take effect, because servers retry it."""
_PART_S = 6.0
_STEP_S = 0.4
"""Maximum time for an object's requests between two faults, and per step if these are many."""
_MAX_UNANSWERED = 3
"""After this many requests without a response, an object waits for the next fault. Each takes its full timeout."""


class _Exchange(NamedTuple):
    """The result of sending a step's requests. ``unanswered`` are those with an unknown outcome, if there are any."""

    responses: list[Any]
    summary: str
    unanswered: Sequence[Call] | None = None
    overtaken: bool = False


class ProgramObject:
    """An object, used by one thread at a time. It is only used and checked while it surely ``exists``.

    If it is ``wary``, its client leaves a node that is paused or cut off.
    """

    def __init__(
        self,
        nodes: Nodes,
        target: ApiObject,
        number: int,
        report_failure: Callable[[Failure], None],
        note: Callable[[str], None],
        *,
        wary: bool,
    ) -> None:
        self.target = target
        self.name = target.name
        self.number = number
        self.states = PossibleStates(nodes.api, nodes.api.begin(target.shape))
        self.exists = False
        self.why_missing = ""

        self.api = nodes.api
        self._nodes = nodes
        self._report_failure = report_failure
        self._note = note
        self._avoids_faulty_nodes = wary

        self._client: ApiClient | None = None
        self._node = nodes.names[number % len(nodes.names)]
        self._stops_at_connect = 0  # ``Nodes.stops`` of the client's node when it connected
        self._request_count = 0
        self._unanswered_count = 0
        self._gave_up = False
        self._deadline = float("inf")
        self._healed_at_s: float | None = None

    def connected(self) -> ApiClient:
        """Return a client of a node that serves. Raises NotDone if there is none within ``Api.finds_s``."""
        if self._client is not None:
            node_has_stopped = self._stops_at_connect != self._nodes.stops[self._node]
            avoids_node = self._avoids_faulty_nodes and not self._nodes.is_healthy(self._node)
            if node_has_stopped or _hung_up(self._client) or avoids_node:
                self.disconnect()

        if self._client is None:
            self._client = self._connect()
        self._apply_client_events()
        return self._client

    def _connect(self) -> ApiClient:
        """Connect to the first node that accepts. Each object begins at another node, and prefers healthy ones."""
        nodes = self._nodes
        first = self.number % len(nodes.names)
        in_order = [*nodes.names[first:], *nodes.names[:first]]
        deadline = time.monotonic() + self.api.finds_s
        last_error = ""

        while True:
            healthy_nodes = [node for node in in_order if nodes.is_healthy(node)]
            for node in healthy_nodes or in_order:
                self._stops_at_connect = nodes.stops[node]  # a higher count later means that the node was stopped
                try:
                    client: ApiClient = self.api.connect(nodes.host(node), self.target)
                except Exception as error:
                    last_error = with_place(error)
                else:
                    self._node = node
                    return client

            if time.monotonic() > deadline:
                raise NotDone(f"no node serves: {last_error}")
            time.sleep(_RETRY_PAUSE_S)

    def _apply_client_events(self) -> None:
        """Update the model with events that the client has noticed, such as the end of its session."""
        for request in self.target.kept.pop("happened", ()):
            now_s = time.time()
            self.states.after((request, {}), None, now_s, now_s)

    def disconnect(self) -> None:
        """Close the client."""
        client = self._client
        self._client = None
        if client is not None:
            with contextlib.suppress(Exception):
                client.close()

    def create(self) -> None:
        """Create the object on the servers. If that fails, ``exists`` stays false."""
        last_error = ""
        for _ in range(_CREATE_TRIES):
            try:
                self.api.create(self.connected(), self.target)
            except Exception as error:
                last_error = with_place(error)
                self.disconnect()
                time.sleep(_CREATE_PAUSE_S)
            else:
                self.exists = True
                self._tell_client_to_idle()
                return

        self.why_missing = f"{self.name} could not be created: {last_error}"
        self._note(self.why_missing)

    def remove(self) -> None:
        """Delete the object if possible, and close the client."""
        with contextlib.suppress(Exception):
            if self.exists:
                self.api.remove(self.connected(), self.target)
        self.disconnect()

    def disturbed(self, *, healed: bool) -> None:
        """Record a fault. If ``healed``, all nodes run again, and open requests soon take effect or never will."""
        self._healed_at_s = time.time() if healed else None

    def play(self, steps: Sequence[RequestStep]) -> Sequence[RequestStep]:
        """Send the requests of steps, until too many have no response or the time is over. Return the begun steps."""
        self._gave_up = False
        self._unanswered_count = 0
        self._deadline = time.monotonic() + max(_PART_S, _STEP_S * len(steps))

        begun = 0
        for step in steps:
            if not self.exists or self._gave_up or time.monotonic() > self._deadline:
                break
            self.step(step)
            begun += 1

        self._tell_client_to_idle()
        return steps[:begun]

    def _tell_client_to_idle(self) -> None:
        if (rest := getattr(self._client, "rest", None)) is not None:
            rest()

    def recreate(self, step: RequestStep) -> None:
        """Delete the object, and create it again with the same name. It must not contain old data."""
        began_s = time.time()
        try:
            client = self.connected()
            self.api.remove(client, self.target)
            self.target.shape = {**self.target.shape, **step.arguments}
            self.api.create(client, self.target)
        except Exception as error:
            self.exists = False  # the old object, the new one or none may exist
            self.disconnect()
            self.why_missing = f"{self.name} {RECREATE} -> unknown: {short(with_place(error))}"
            self._note(self.why_missing)
            return

        self.states = PossibleStates(self.api, self.api.begin(self.target.shape))
        self._note(f"{self.name} {step} -> done ({time.time() - began_s:.2f} s, {self._node})")

    def step(self, step: RequestStep) -> None:
        """Send the requests of one step, and check the responses. Requests that had no effect are repeated."""
        if step.request == RECREATE:
            self.recreate(step)
            return

        began_s = time.time()
        calls = self._build_calls(step)
        exchange = self._send_with_retries(calls)

        self._check_responses(step, calls, exchange.responses, began_s)
        if exchange.overtaken:
            self.states.judged = False
        if exchange.unanswered is not None:
            self._record_unanswered(step, exchange.unanswered)

        request, arguments = calls[0]
        repetitions = f" x {step.times}" if step.times > 1 else ""
        sent = f"{request} {short(dict(arguments))}{repetitions}"
        line = f"{self.name} {sent} -> {exchange.summary} ({time.time() - began_s:.2f} s, {self._node})"
        self._note(line)
        if not self.exists:
            self.why_missing = line

    def _send_with_retries(self, calls: Sequence[Call]) -> _Exchange:
        """Send requests in order. After an error, continue with a new client only if the request had no effect."""
        responses: list[Any] = []
        refusal: Exception | None = None
        for attempt in range(_TRIES):
            try:
                client = self.connected()
            except NotDone as error:
                self._gave_up = True
                return _Exchange(responses, f"not done: {error}")

            try:
                for response in _send(client, calls[len(responses) :], self._deadline):
                    responses.append(response)
                return _Exchange(responses, short(responses[-1]))
            except (NotDone, Definite) as error:  # the request certainly had no effect
                refusal = error
                self.disconnect()
                time.sleep(_RETRY_PAUSE_S * 2**attempt)
            except Exception as error:  # the outcome is unknown, of all remaining requests if they were sent together
                self.disconnect()
                remaining = calls[len(responses) :]
                return _Exchange(
                    responses,
                    summary=f"unknown after {len(responses)}: {short(with_place(error))}",
                    unanswered=remaining if _asks_many(client) else remaining[:1],
                    overtaken=isinstance(error, Overtaken),
                )
        return _Exchange(responses, f"not done: {refusal}")

    def _build_calls(self, step: RequestStep) -> list[Call]:
        """Return the requests of a step with their values, which fit the state expected at that time."""
        # Each repetition must fit the state after the previous one, so repetitions are simulated on a copy.
        state = self.states.one if step.times == 1 else self.api.copied(self.states.one)
        calls: list[Call] = []
        for _ in range(step.times):
            self._request_count += 1
            arguments = self.api.fill(state, step.request, dict(step.arguments), self._request_count)
            calls.append((step.request, arguments))
            if step.times > 1 and self.api.model is not None:
                self.api.model(state, step.request, arguments, None)
        return calls

    def _check_responses(
        self, step: RequestStep, calls: Sequence[Call], responses: Sequence[Any], began_s: float
    ) -> None:
        """Check responses with the model. Reads through an isolated node are skipped, as they may be old."""
        if self.api.requests[step.request].reads and self._node in self._nodes.away:
            return

        now_s = time.time()
        # Long after the last fault, no request that got no response can still take effect.
        if responses and self._healed_at_s is not None and began_s - self._healed_at_s > _SETTLED_S:
            self.states.settle()
            self._healed_at_s = None

        for call, response in zip(calls, responses, strict=False):
            text = self.states.after(call, response, began_s, now_s)
            if text is not None:
                detail = response_detail(step.request, short(response))
                self._report_failure(Failure(FindingKind.RESPONSE, text, self.number, detail))
                return

    def _record_unanswered(self, step: RequestStep, calls: Sequence[Call]) -> None:
        """Record requests with an unknown outcome. After a risky one, the object may no longer exist."""
        kind = self.api.requests[step.request]
        if kind.risky:
            self.exists = False
        elif not kind.reads:
            self.states.lost(calls)

        self._unanswered_count += 1
        self._gave_up = self._unanswered_count >= _MAX_UNANSWERED


def _asks_many(client: ApiClient) -> bool:
    return hasattr(client, "ask_many")


def _send(client: ApiClient, calls: Sequence[Call], until: float) -> Iterator[Any]:
    """Yield the responses to requests. They are sent together if the client has ``ask_many``, else until a deadline."""
    if len(calls) > 1 and _asks_many(client):
        yield from client.ask_many(calls)  # type: ignore[attr-defined]
    else:
        for number, call in enumerate(calls):
            if number > 0 and time.monotonic() > until:  # the first request is always sent
                return
            yield client.ask(*call)


def _hung_up(client: ApiClient) -> bool:
    """Whether the server has closed the client's connection. False if the client has no ``socket``."""
    if (socket := getattr(client, "socket", None)) is None:
        return False
    poll = select.poll()
    poll.register(socket, select.POLLRDHUP | select.POLLHUP | select.POLLERR)
    return bool(poll.poll(0))
