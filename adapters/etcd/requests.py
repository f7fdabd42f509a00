"""etcd's API for ``raftmon search``: keys under a prefix, leases, transactions, reads and watches of the past.

Everything that a program changes is watched at each member (``observer.py``). The request ``progress`` asks a new watch
at once how far it is: the events up to there must have arrived.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import Any

from raftmon.adapters.api_spec import ApiScript, escape_braces
from raftmon.adapters.etcd.endpoint import Endpoint, find_endpoint
from raftmon.adapters.etcd.observer import ASK_S, EtcdObserver, member_api
from raftmon.adapters.etcd.request_client import EtcdRequests
from raftmon.adapters.etcd.semantics import MAX_EVENTS, ORDERS, TO_THE_END, apply_request, end_lease
from raftmon.adapters.etcd.settings import keep_tuning
from raftmon.search import ANY, Api, ApiObject, RequestKind
from raftmon.setup.topology import Host

_LEASE = "{lease}"
_LEASE_FLAG = "--lease={lease}"
_WORDS_WITH_VARIABLE = (_LEASE, _LEASE_FLAG)
"""The only arguments of etcdctl that a script evaluates. No key equals one, because keys have a prefix."""


def _etcdctl_arguments(request: str, arguments: Mapping[str, Any]) -> list[str] | None:
    """Return the arguments of etcdctl for a request, or None if it has none."""
    if request == "put":
        kept = arguments.get("keeps")  # "value" or "lease", if the put leaves that unchanged
        words = ["put", f"A/{arguments['key']}"]
        if kept != "value":
            words.append(arguments["value"])
        if kept:
            words.append(f"--ignore-{kept}")
        if arguments["lease"] and kept != "lease":
            words.append(_LEASE_FLAG)
        return words

    if request in ("delete", "get"):
        first, end = arguments["range"]
        keys = ["--from-key", f"A/{first}"] if end == TO_THE_END else [f"A/{key}" for key in (first, end) if key]
        return ["del" if request == "delete" else "get", *keys, *_read_flags(arguments)]
    if request == "grant" and not arguments["negative"]:  # etcdctl cannot choose an id, such as a negative one
        return ["lease", "grant", str(arguments["ttl_s"])]
    if request == "compact":
        flags = ["--physical"] if arguments.get("physical") else []
        return ["compact", str(arguments["revision"]), *flags]
    if request == "revoke":
        return ["lease", "revoke", _LEASE]
    return None


def _read_flags(arguments: Mapping[str, Any]) -> Iterator[str]:
    for name, flag in (("revision", "--rev={}"), ("limit", "--limit={}"), ("only", "--{}-only"), ("order", "{}")):
        if arguments.get(name):
            yield flag.format(_SORT_FLAGS.get(arguments[name], arguments[name]))


_SORT_FLAGS = {"down": "--order=DESCEND", "created": "--sort-by=CREATE", "changed": "--sort-by=MODIFY"}


def _line(request: str, arguments: Mapping[str, Any], _times: int) -> str | None:
    """Return the line of a script that sends a request, or None if etcdctl cannot send it."""
    if request == "txn":
        return _transaction_line(arguments)

    words = _etcdctl_arguments(request, arguments)
    if words is None:
        return None
    # A word with the script's variable ``lease`` becomes an f-string. A grant sets it from "lease ID granted".
    literals = [f"f{word!r}" if word in _WORDS_WITH_VARIABLE else repr(word) for word in words]
    call = f"ctl({', '.join(literals)})"
    return f"lease = {call}.split()[1]" if request == "grant" else call


def _transaction_line(transaction: Mapping[str, Any]) -> str | None:
    """Return the line that sends a transaction. etcdctl reads the conditions and both branches as three paragraphs."""
    lines = []
    for condition in transaction["if"]:
        key = _quote(f"A/{condition['key']}")
        lines.append(f'ver({key}) = "{condition["version"]}"')

    for branch in ("then", "else"):
        lines.append("")
        for request, arguments in transaction[branch]:
            words = _etcdctl_arguments(request, arguments)
            if words is None:  # an inner transaction
                return None
            lines.append(" ".join(map(_transaction_word, words)))

    text = "\n".join(lines) + "\n\n"
    return f"ctl('txn', given=f{text!r})"


def _transaction_word(word: str) -> str:
    is_plain = word in _WORDS_WITH_VARIABLE or re.fullmatch(r"[\w./=-]+", word)
    return word if is_plain else _quote(word)


def _quote(text: str) -> str:
    """Return text as a string literal of Go, which etcdctl parses, for use inside an f-string."""
    return escape_braces(json.dumps(text, ensure_ascii=False))


def _response(state: Mapping[str, Any], _request: str, _arguments: Mapping[str, Any]) -> Sequence[Any]:
    """Return a response with the next revision of a new cluster, whose first one is 1."""
    return [1 + max((event[0] for event in state["events"]), default=1)]


_FASTER = ["--strict-reconfig-check=false", "--unsafe-no-fsync", "--experimental-snapshot-catchup-entries=50"]
"""A change of the members does not wait until all have been connected for 5 s, a write does not wait for the disk, and
a member that lacks 50 entries gets a snapshot.

The faults of a search end processes, and the kernel keeps what these have written.
"""
SCRIPT = ApiScript(
    "etcdctl",
    "etcd and etcdctl in PATH; it uses the ports 1237x and 1238x of 127.0.0.1",
    _line,
    operations={
        "compact": 'ctl("compact", json.loads(ctl("get", "x", "-w=json"))["header"]["revision"])',
        "defragment": 'ctl("defrag", of=[{node}])',
    },
    response=_response,
    flags=lambda options: [flag for flag in keep_tuning(options.get("server_flags", ())) if flag not in _FASTER],
)


_REQUEST_S = 1.5
_DEFRAGMENT_S = 20.0
"""Time limits: of a program's requests, which are sent during faults, and of ``defragment``."""
_KEYS = ["a", "a", "b", "c"]
_RANGES = [["a", ""], ["a", ""], ["b", ""], ["a", "c"], ["a", "z"]]
_EVERYTHING = ["a", "z"]
_SIMPLE: Mapping[str, Mapping[str, Sequence[Any]]] = {
    "put": {
        "key": _KEYS,
        "size": [0, 0, 10, 3000],
        "lease": [None, None, None, 0, 1],
        "keeps": [*[""] * 10, "value", "lease"],
    },
    "delete": {"range": [*_RANGES, ["a", TO_THE_END]]},
    "get": {
        "range": _RANGES,
        "revision": ["now", "now", "last", "old", "oldest", "next"],
        "limit": [0, 0, 0, 0, 1],
        "only": ["", "", "", "", "keys", "count"],
        "order": [*[""] * 6, *ORDERS],
    },
}
"""The requests that may be part of a transaction."""
_COMPACTED = ("compact", {"revision": "last"}, 1)
_PARTS = {"0.0": "value", "0.1": "create revision", "0.2": "mod revision", "0.3": "version", "1": "lease"}
_RARELY = 0.2
_FEW_WRITES = 100
_MANY_WRITES = 6000
_KEPT_ENTRIES = 5000
_EXTRA_WRITES = 1000
"""Numbers of writes, and of the entries that a leader keeps by default. It drops older ones some 500 writes late."""
_LONGER_S = 60
"""How much longer than granted a lease may live: a new leader extends all, and spreads their ends."""
_EARLY_S = 0.5
"""How long before its time a lease may have ended, by comparison of the clocks."""


def _draw_arguments(random: Random, kind: str) -> dict[str, Any]:
    return {name: random.choice(values) for name, values in _SIMPLE[kind].items()}


def _draw_branch(random: Random) -> list[list[Any]]:
    """Draw one side of a transaction: reads, mostly one change, sometimes also a delete or an inner transaction.

    etcd refuses two changes of one key, but a key may be written after a delete without an end.
    """
    operations: list[list[Any]] = [["get", _draw_arguments(random, "get")] for _ in range(random.randrange(3))]
    if random.random() < 0.7:
        kind = random.choice(["put", "put", "delete"])
        operations.insert(0, [kind, _draw_arguments(random, kind)])
    if random.random() < _RARELY:
        operations.insert(0, ["delete", {"range": [random.choice(_KEYS), TO_THE_END]}])
    if random.random() < _RARELY / 2:
        operations.append(["txn", {"if": _draw_conditions(random), "then": _draw_branch(random), "else": []}])
    return operations


def _draw_conditions(random: Random) -> list[dict[str, Any]]:
    return [{"key": random.choice(_KEYS), "version": random.choice([0, 1, 2])} for _ in range(random.randrange(2))]


class EtcdDeclaration(Api):
    """An object is a prefix. A state has its keys (value, revisions, version, lease), leases, events and past."""

    requests = {
        "put": RequestKind(20, _SIMPLE["put"], times=(*[1] * 17, 10, 10, 60)),
        "delete": RequestKind(8, _SIMPLE["delete"]),
        "get": RequestKind(8, _SIMPLE["get"], reads=True),
        "txn": RequestKind(8, {"if": _draw_conditions, "then": _draw_branch, "else": _draw_branch}),
        "grant": RequestKind(3, {"slot": [0, 1], "ttl_s": [60, 60, 2], "negative": [False, False, True]}),
        "time_to_live": RequestKind(2, {"lease": [0, 1]}, times=(1, 1, 10), reads=True),
        "revoke": RequestKind(2, {"lease": [0, 1]}),
        "watch": RequestKind(6, {"revision": ["oldest", "old", "last"]}, reads=True),
        "progress": RequestKind(2, {"revision": ["oldest", "old", "last"]}, reads=True),
        "compact": RequestKind(1, {"revision": ["last", "last", "old"], "physical": [False, False, True]}),
        "write_many": RequestKind(0.1, {"count": [_FEW_WRITES, _MANY_WRITES]}),
        "slow_watch": RequestKind(0.1),
    }
    meanwhile = {
        "rotate": (
            ("grant", {"slot": 0, "ttl_s": 60, "negative": False}, 1),
            ("time_to_live", {"lease": 0}, 400),
        ),
        "cut": (("put", {}, 60),),
        "pause": (("put", {}, 60),),
    }
    together = (
        (("delete", {}, 1), _COMPACTED),
        (("put", {}, 1), ("delete", {"range": _EVERYTHING}, 1), _COMPACTED),
        (("txn", {}, 1), _COMPACTED),
        (("put", {"lease": 0}, 1), ("get", {}, 1)),
    )
    traits = {"endless delete": lambda request, given: request == "delete" and TO_THE_END in given.get("range", ())}
    operations = {"compact": 4, "defragment": 1.5, "rotate": 2}
    more_faults = {"replace": 1}
    thresholds = {
        "snapshot-count": [20, 20, 100],
        "experimental-snapshot-catchup-entries": [5, 50],
        "backend-batch-interval": ["10ms", "1s", "30s", "30s"],
        "experimental-compaction-batch-limit": [1, 1, 1, 10],
        "experimental-compaction-sleep-interval": ["300ms"],
        "experimental-corrupt-check-time": ["1s"],
    }
    alarming = r'panic: |"level":"(?:panic|fatal)"|fatal error: |SIGSEGV'
    patience_s = 4.0
    separate = False  # members share one revision
    reused = False  # and one history, with its compactions
    clusters = 8
    in_memory = False  # its log reserves 64 MB, which costs nothing only on a disk
    script = SCRIPT

    def options(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return flags for the settings, and short timers."""
        flags = [*_FASTER, *(f"--{name}={value}" for name, value in settings.items())]
        return {"heartbeat_ms": 100, "election_ms": 500, "server_flags": flags, "known_flags": True}

    def _endpoint(self, host: Host) -> Endpoint:
        return find_endpoint(self.adapter, host)

    def connect(self, host: Host, target: ApiObject) -> EtcdRequests:
        """Return a client that sends each request once."""
        return EtcdRequests(self._endpoint(host), target.name, _REQUEST_S, last=target.last)

    def operate(self, operation: str, host: Host, hosts: Sequence[Host]) -> None:
        """Compact at the newest revision, rewrite one member's database, or let the members lead in turn."""
        if operation == "rotate":
            _rotate(list(map(self._endpoint, hosts)))
            return
        with member_api(self._endpoint(host)) as member:
            if operation == "compact":
                member.compact(member.revision(), physical=False)
            else:
                member.defragment(_DEFRAGMENT_S)

    def alarms(self, host: Host) -> Iterable[str]:
        """Return the active alarms of etcd, such as CORRUPT."""
        with member_api(self._endpoint(host)) as member:
            return member.alarms()

    def observe(self, hosts: Sequence[Host], prefix: str) -> EtcdObserver:
        """Watch the keys of all objects at each member."""
        endpoints = list(map(self._endpoint, hosts))
        with member_api(endpoints[0]) as member:
            return EtcdObserver(endpoints, prefix, member.revision() + 1)

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
        """See ``read_contents``."""
        return read_contents(self._endpoint(host), names)

    def begin(self, shape: Mapping[str, Any]) -> dict[str, Any]:
        """Return the state of an empty prefix. ``sure`` is whether the revisions of all events are known."""
        return {"keys": {}, "leases": {}, "past": [], "events": [], "sure": True}

    def copied(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return a shallow copy. Deep ones took half of a search's time."""
        return dict(state)

    def fill(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], number: int) -> dict[str, Any]:
        """Return a request's arguments with concrete values, taken from the model's state.

        For example, the revision "oldest" becomes a number, and a lease's slot becomes its id.
        """
        filled = dict(arguments)
        past = [revision for revision, _ in state["past"] if revision != ANY] or [1]
        if "revision" in filled:
            revisions = {
                "now": 0,
                "last": past[-1],
                "old": past[len(past) // 2],
                "oldest": past[0],
                "next": past[-1] + 1,
            }
            filled["revision"] = revisions[filled["revision"]]
        if "lease" in filled:
            lease_id, *_ = state["leases"].get(str(filled["lease"]), [0])
            filled["lease"] = lease_id

        if request == "put":
            filled["value"] = f"{number}."
        if request == "write_many":
            filled["count"] = min(filled["count"], self._writes_until_snapshot())
        if request == "grant":
            sign = -1 if filled.get("negative") else 1
            new_lease_id = sign * (time.time_ns() % 2**62)
            filled |= {"lease": new_lease_id, "began_s": time.time()}
        if request in ("watch", "progress"):
            filled["until"] = max((revision for revision, *_ in state["events"] if revision != ANY), default=0)

        for branch in {"then", "else"} & filled.keys():
            filled[branch] = [[kind, self.fill(state, kind, part, number)] for kind, part in filled[branch]]
        return filled

    def _writes_until_snapshot(self) -> int:
        """Return after how many writes a member that lacks them needs a snapshot. More would only take time."""
        snapshot_count, catchup_entries = map(self.adapter.flag, ("snapshot-count", "snapshot-catchup-entries"))
        if not snapshot_count:  # by default, the next snapshot is too far away
            return _FEW_WRITES
        return int(catchup_entries or _KEPT_ENTRIES) + int(snapshot_count) + _EXTRA_WRITES

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a request to the state, and return the documented response.

        ``response`` is the actual one: [revision, result], ["no", reason], or empty if there was none. Returning it
        accepts it. ANY matches every value.
        """
        refused = bool(response) and response[0] == "no"
        if refused and any(word in response[1] for word in ("compacted", "future", "duplicate key")):
            return response  # all objects share the compactions and the revision

        if request == "grant":
            _add_lease(state, arguments)
            return [ANY, "done"]
        if request == "revoke":
            if refused or not arguments["lease"]:
                return response
            end_lease(state, arguments["lease"])
            return [ANY, "done"]
        if request in ("watch", "progress"):
            return self._expected_watch(state, response)
        if request == "time_to_live":
            if refused or not response:
                return response
            remaining_s, granted_s = response[1]
            is_plausible = remaining_s <= granted_s + _LONGER_S
            return response if is_plausible else [ANY, f"at most the {granted_s} s that were granted"]
        if request == "slow_watch":
            return response if refused else [ANY, None]
        if request in ("compact", "write_many"):
            return response

        revision = ANY if refused or not response else response[0]
        return apply_request(state, request, arguments, revision)

    @staticmethod
    def _expected_watch(state: Mapping[str, Any], response: Any) -> Any:
        """Return the events that a watch must have sent. A response is [first revision, events]."""
        events = state["events"]
        if not response or not state["sure"] or len(events) >= MAX_EVENTS:
            return ANY  # the model may lack events, so it accepts every response

        # An event begins with its revision. One whose revision is unknown may come anywhere among the others.
        first_revision = response[0]
        expected = [event for event in events if event[0] != ANY and event[0] >= first_revision]
        has_unknown_revision = any(revision == ANY for revision, *_ in events)
        if has_unknown_revision and all(event in response[1] for event in expected):
            return response
        return [ANY, expected]

    def drift(
        self,
        state: dict[str, Any],
        request: str,
        arguments: Mapping[str, Any],
        response: Any,
        began_s: float,
        ended_s: float,
    ) -> Iterator[dict[str, Any]]:
        """Yield the states that time alone may lead to: this one, and one per subset of overdue leases that ended."""
        yield state

        overdue = [lease for lease, until_s in state["leases"].values() if ended_s > until_s - _EARLY_S]
        if not overdue:
            return

        # A response shows a lease's end only if it has keys or the request names it. Others can end at a later request.
        leases_with_keys = {lease for *_, lease in state["keys"].values()}
        visible = leases_with_keys | set(_named_leases(arguments))
        overdue = [lease for lease in overdue if lease in visible]
        for count in range(1, len(overdue) + 1):
            for expired in itertools.combinations(overdue, count):
                later_state = dict(state)
                for lease in expired:
                    end_lease(later_state, lease)
                yield later_state

    def fading(self, state: dict[str, Any], now_s: float) -> list[str]:
        """Return the keys of leases whose time may be over."""
        ended = [lease for lease, until_s in state["leases"].values() if now_s > until_s - _EARLY_S]
        return [key for key, pair in state["keys"].items() if pair[4] in ended]

    def name_part(self, path: str) -> str:
        """Return ``the version of a`` for ``a.0.3``."""
        key, _, place = path.partition(".")
        return "the revision" if key == "revision" else f"the {_PARTS.get(place, place)} of {key}"

    def shown(self, state: dict[str, Any]) -> dict[str, Any]:
        """Return the cells that a member should have: the revision, and the keys without their leases."""
        return {"revision": ANY, **{key: pair[:4] for key, pair in state["keys"].items()}}


def _add_lease(state: dict[str, Any], grant: Mapping[str, Any]) -> None:
    """Store a new lease as [id, end time] in its slot, which is the name by which a program refers to it."""
    slot = str(grant["slot"])
    leases = dict(state["leases"])  # other states share the old dict
    if slot in leases:  # the lease that had the slot lives on, under its id
        previous_id, _ = leases[slot]
        leases[str(previous_id)] = leases[slot]
    leases[slot] = [grant["lease"], grant["began_s"] + grant["ttl_s"]]
    state["leases"] = leases


def _named_leases(arguments: Mapping[str, Any]) -> Iterator[int]:
    """Yield the leases that a request names, also in the branches of a transaction."""
    if arguments.get("lease"):
        yield arguments["lease"]
    for branch in ("then", "else"):
        for _request, inner_arguments in arguments.get(branch, ()):
            yield from _named_leases(inner_arguments)


def read_contents(member: Endpoint, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]]]:
    """Return the keys and the revision of one member, without asking the others.

    The result maps each object's keys to ([value, create revision, mod revision, version], lease).
    """
    objects = {}
    with contextlib.closing(EtcdRequests(member, "", ASK_S)) as client:
        for name in names:
            client.turn_to(name)
            revision, pairs = client.own(_EVERYTHING)
            cells: dict[str, tuple[Any, Any]] = {key: (fields, lease) for key, *fields, lease in pairs}
            objects[name] = {**cells, "revision": (revision, None)}
    return objects


def _rotate(endpoints: Sequence[Endpoint]) -> None:
    """Let each member lead in turn, three times. A new leader is not yet right for a moment.

    ``EtcdAdapter.move_leader`` opens connections for each change, so clients would rarely meet that moment.
    """
    with contextlib.ExitStack() as stack:
        members = [stack.enter_context(member_api(endpoint)) for endpoint in endpoints]
        for member in members * 3:
            status = member.status()
            if status["leader"] != status["member"]:
                leader = next(candidate for candidate in members if candidate.status()["member"] == status["leader"])
                leader.move_leader(status["member"])


API = EtcdDeclaration()
