"""What a system declares about its API, so that programs can be drawn, executed and checked.

``requests``, ``connect`` and ``contents`` are enough. Each further declaration lets the search find more
(docs/search.md). A built-in system has its declaration in ``adapters/SYSTEM/requests.py``, under the name ``API``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Protocol

import orjson

from raftmon.adapters.base import Adapter
from raftmon.adapters.capabilities import Leader
from raftmon.setup.redaction import RedactedError
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.waiting import attempt, until

_MOVE_S = 4.0
ANY = "<any>"
"""Equal to every value in an expected response or cell."""

RECREATE = "recreate"
"""The request that deletes an object and creates it again. It exists in all systems that create objects."""

State = dict[str, Any]
"""What a model knows about an object, as JSON."""
Arguments = Mapping[str, Any]
Call = tuple[str, Arguments]
"""The name of a request, and its arguments."""
Cells = Mapping[str, tuple[Any, Any]]
"""The contents of an object on one node, by cell: its value for the model, and other data on which nodes agree."""
Values = Sequence[Any] | Callable[[Random], Any]


class NotDone(RedactedError):
    """The request certainly had no effect, and its refusal says nothing about the object: it may be sent again."""


class Overtaken(Exception):
    """In ``ask_many``, a request got no response, but a later one did. The model stops checking the object.

    After any other error, the model assumes that the requests without a response take effect in order, without a gap.
    """


@dataclass(frozen=True, slots=True)
class RequestKind:
    """A kind of request.

    ``weight`` is the relative frequency with which the search generates the request. A request with the weight 0 is for
    programs that are written manually. ``arguments`` has the values of each argument, simplest first, or a function
    that generates a random value. ``reads`` marks a read-only request. ``times`` are the possible numbers of requests
    in a row. With ``risky``, the object's state is unknown after a request without a response, so the object is no
    longer checked. With ``private``, a finding that depends on this request should be reported privately.
    """

    weight: float
    arguments: Mapping[str, Values] = field(default_factory=dict)
    reads: bool = False
    times: Sequence[int] = (1,)
    risky: bool = False
    private: bool = False


@dataclass(slots=True)
class ApiObject:
    """The object that a client uses: a stream, a topic, a table, or the keys under a prefix.

    ``shape`` has the object's own settings. ``hosts`` are all nodes. ``kept`` outlives the client, and may contain a
    session. ``last`` is whether the program has no object after it.
    """

    name: str
    shape: Mapping[str, Any]
    hosts: Sequence[Host]
    kept: MutableMapping[str, Any] = field(default_factory=dict)
    last: bool = False


class ApiClient(Protocol):
    """A connection to one node for one thread. It may also have ``ask_many(calls)``, which yields the responses.

    If it has ``rest()``, that is called when no request follows for a while, such as before a fault.
    """

    def ask(self, request: str, arguments: Arguments) -> Any:
        """Send a request once, and return its response or refusal as JSON.

        Raises NotDone, or Definite as the adapters' clients do, if it certainly had no effect.
        """

    def close(self) -> None:
        """Close the connection."""


class Observer(Protocol):
    """Follows everything that happens during a program, for example with a watch on all keys at each node."""

    def wrong(self) -> Iterable[str]:
        """Return one sentence per inconsistency that was observed. Call it when all nodes serve again."""

    def close(self) -> None:
        """Stop observing."""


@dataclass(frozen=True, slots=True)
class ApiScript:
    """The system's part of a script that runs a program with the server and its official client, without raftmon.

    ``client_package`` is the client's name on PyPI. ``client`` (default: the file ``script.txt`` beside the
    declaration) is Python source that defines ``command(n)``, the arguments of server n of ``NODES``; ``connect()``,
    which raises until the servers serve all objects of ``made``; and ``held(n)``, this server's own data of each
    object. It may name ``FLAGS``, the servers' own flags. ``create`` returns the line that creates the object ``s`` of
    a shape. ``line`` returns the line that sends a request, which may be repeated for each ``number``, or None if the
    client cannot. ``expected`` is the result of ``held`` according to the model. ``operations`` has the lines of the
    system's operations. ``response`` returns a new cluster's response. ``flags`` returns ``FLAGS`` from the adapter's
    options.
    """

    client_package: str
    needs: str
    line: Callable[[str, Arguments, int], str | None]
    create: Callable[[Arguments], str] = lambda _shape: ""
    expected: Callable[[State], Any] = lambda _state: None
    operations: Mapping[str, str] = field(default_factory=dict)
    response: Callable[[State, str, Arguments], Any] = lambda _state, _request, _arguments: None
    flags: Callable[[Mapping[str, Any]], Sequence[str]] = lambda options: options.get("server_flags", ())
    client: str = ""


class Api:
    """The declaration of a system's API. Only ``requests``, ``connect`` and ``contents`` are needed."""

    requests: Mapping[str, RequestKind] = {}
    shape: Mapping[str, Values] = {}
    """The possible values of each setting of an object, simplest first."""
    thresholds: Mapping[str, Sequence[Any]] = {}
    """Settings of the servers that make rare code paths common, with their values."""
    together: Sequence[Sequence[tuple[str, Arguments, int]]] = ()
    """Requests that find more bugs in sequence: (request, some of its arguments, how many times)."""
    meanwhile: Mapping[str, Sequence[tuple[str, Arguments, int]]] = {}
    """Requests that find more bugs during a certain fault or operation, in the format of ``together``."""
    operations: Mapping[str, float] = {}
    """Weights of operations on the cluster, such as a compaction (see ``operate``)."""
    faults: Mapping[str, float] | None = None
    """The weights of faults, to override the search's defaults."""
    more_faults: Mapping[str, float] = {}
    """Weights of faults that not every system survives: ``wipe`` (an empty disk), ``replace`` (by a new member)."""
    alarming: str = r"panic:|fatal error|SIGSEGV"
    """A regular expression for log lines that no node should write."""
    compared: Collection[str] | None = None
    """The cells in which nodes must agree (None: all).

    A node that has additional cells is compared with the model individually.
    """
    traits: Mapping[str, Callable[[str, Arguments], bool]] = {}
    """Named predicates that recognize unusual uses of requests.

    If a known wrong response depends on such a use, the search avoids only that use instead of the whole request, so
    that it can still find other bugs.
    """
    patience_s: float = 6.0
    """How long nodes may differ, without any change, before that counts as a finding."""
    settles_s: float = 0.0
    """How long after the last fault the servers' own timers may still change something."""
    finds_s: float = 12.0
    """How long a client searches for a node that serves."""
    in_order: bool = False
    """Whether a response means that earlier requests of the same client can no longer take effect."""
    separate: bool = True
    """Whether a damaged object leaves others intact, so that the cluster can be used after a finding."""
    reused: bool = True
    """Whether a cluster runs several programs. If false, no program sees an earlier program's data."""
    clusters: int = 2
    """How many clusters a search runs per CPU. They mostly wait."""
    in_memory: bool = True  # whether a search keeps the nodes' data there, as servers would wait for the disk
    script: ApiScript | None = None
    """How a finding is written as a script for the project's issue tracker."""
    adapter: Any = None
    """The adapter of the cluster, which is set before any method is called."""

    @property
    def usual(self) -> str:
        """Return the request with the greatest weight. Every program has it, so it is not the cause of a finding."""
        return max(self.requests, key=lambda name: self.requests[name].weight)

    def connect(self, host: Host, target: ApiObject) -> ApiClient:
        """Return a client of this node for an object."""
        raise NotImplementedError

    def contents(self, host: Host, names: Sequence[str]) -> Mapping[str, Cells | None]:
        """Return the contents of objects on this node alone, or None for an object that it does not have."""
        raise NotImplementedError

    def options(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return the adapter's options for these settings of the servers."""
        return dict(settings)

    def ready(self, adapter: Adapter, host: Host, topology: Topology, timeout_s: float) -> bool:
        """Whether the node serves."""
        return adapter.ready(host, topology, timeout_s)

    def leads(self, adapter: Adapter, host: Host) -> tuple[bool, int]:
        """Return whether the node reports itself as the leader, and its term."""
        leadership = adapter.leadership(host, 1.0) if isinstance(adapter, Leader) else None
        return (False, 0) if leadership is None else (leadership.leads, leadership.term)

    def operate(self, operation: str, host: Host, hosts: Sequence[Host]) -> None:
        """Carry out one of ``operations`` at a node. By default there is only ``transfer``, a leadership transfer."""
        leader = next(node for node in hosts if self.leads(self.adapter, node)[0])
        successor = next(node for node in hosts if node != leader)
        self.adapter.move_leader(leader, successor, _MOVE_S)

    def alarms(self, host: Host) -> Iterable[str]:
        """Return the alarms that the system itself reports about its data."""
        return ()

    def observe(self, hosts: Sequence[Host], prefix: str) -> Observer | None:
        """Return an observer of all objects whose names begin with ``prefix``, or None if the system has none."""
        return None

    def create(self, client: Any, target: ApiObject) -> None:
        """Create the object. It may be called again after an error."""

    def remove(self, client: Any, target: ApiObject) -> None:
        """Delete the object."""

    model: Callable[[State, str, Arguments, Any], Any] | None = None
    """Changes the state, and returns the documented response: ``model(state, request, arguments, response)``.

    ``response`` is the server's response (None if unknown), for unpredictable values such as a revision.
    """

    def begin(self, shape: Mapping[str, Any]) -> State:
        """Return the state of a new object."""
        return {}

    def copied(self, state: State) -> State:
        """Return a deep copy of a state. It may be shallow if ``model`` changes a state only by replacing values."""
        copy: State = orjson.loads(orjson.dumps(state))
        return copy

    def fill(self, state: State, request: str, arguments: Arguments, number: int) -> Arguments:
        """Return the arguments with symbolic values ("the right version") resolved. ``number`` numbers the request."""
        return arguments

    def drift(
        self, state: State, request: str, arguments: Arguments, response: Any, began_s: float, ended_s: float
    ) -> Iterable[State]:
        """Yield the states that ``state`` may have turned into because data expired. The times are UNIX times."""
        yield state

    def fading(self, state: State, now_s: float) -> Iterable[str]:
        """Return the cells that may be missing by now, because they expire."""
        return ()

    def name_part(self, path: str) -> str:
        """Return a name for a part of a cell in ``contents``. The ``path`` ``a.0.2`` is element 2 of the value of a."""
        return path

    def shown(self, state: State) -> Mapping[str, Any]:
        """Return the cells that the model expects on a node."""
        return state


def waits_until(ask: Callable[[], bool], timeout_s: float, pause_s: float = 0.05) -> bool:
    """Whether ``ask`` returns true within ``timeout_s``. Its exceptions count as false."""
    return bool(until(lambda: attempt(ask, ())[0], timeout_s, pause_s))


def escape_braces(text: str) -> str:
    """Return text as a part of an f-string in which nothing is evaluated."""
    return text.replace("{", "{{").replace("}", "}}")


def prefixed_key(prefix: str, key: object) -> str:
    """Return the source of an f-string. ``prefix`` may name the script's variables, as ``{s}:``. ``key`` stays text."""
    return "f" + repr(prefix + escape_braces(str(key)))


def draw_value(random: Random, values: Values) -> Any:
    """Draw one of the values of an argument."""
    return values(random) if callable(values) else random.choice(values)
