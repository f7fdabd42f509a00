"""Groups are told apart by ports, paths and fields, and one group on several of them stays one group."""

import contextlib
import itertools
import json
import re
import struct
import tomllib

import hpack
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from raftmon.driver.analysis.verdict.invariants import Invariants
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.history import History
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.view import ACK, SYN
from raftmon.monitor.raft import group_finder
from raftmon.monitor.raft.codecs.by_names.clues import list_clues
from raftmon.monitor.raft.codecs.by_names.names import Vocabulary
from raftmon.monitor.raft.codecs.http2 import PREFACE
from raftmon.monitor.raft.codecs.table import all_codecs
from raftmon.monitor.raft.database.query import busiest_group, cluster_now
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.message_sink import MessageRecord
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.raft_wire import WireSettings
from raftmon.systems import raft_by_names
from tests.monitor.raft.codecs.test_grpc_calls import frame, grpc
from tests.monitor.raft.wire import DATA

NODES = (1, 2, 3)
NAMES = {f"10.0.0.{node}": f"n{node}" for node in NODES}


class Network:
    """Records HTTP calls. ``layout(sender, receiver, group, call)`` returns their ``port``, ``path`` and so on."""

    def __init__(self, folder, layout, *, is_one_way=False, **settings):
        self.path = folder / "messages.sqlite"
        self.record = MessageRecord(self.path, NAMES, live=True, codecs=all_codecs([raft_by_names(**settings)]))
        self.layout = layout
        self.is_one_way = is_one_way
        self.numbers = itertools.count(1)
        self.client_ports = itertools.count(20_000)

    def send(self, ends, flags, seq, payload=b""):
        (source, source_port), (target, target_port) = ends
        tcp = struct.pack(">HHIIBBHHH", source_port, target_port, seq, 1, 0x50, flags, 500, 0, 0) + payload
        addresses = bytes([10, 0, 0, source, 10, 0, 0, target])
        number = next(self.numbers)
        packet = struct.pack(">BBHHHBBH", 0x45, 0, 20 + len(tcp), 0, 0, 64, 6, 0) + addresses + tcp
        self.record.packet(number, number * 10_000_000, packet, None, True)

    def post(self, sender, receiver, group, call, request, response):
        route = self.layout(sender, receiver, group, call)
        ends = (sender, next(self.client_ports)), (receiver, route.get("port", 8000))
        self.send(ends, SYN, 0)
        self.send(ends[::-1], SYN | ACK, 0)
        start = f"POST {route.get('path', '')}/{call}{route.get('query', '')} HTTP/1.1{route.get('header', '')}"
        parts = (ends, start, request | route.get("fields", {})), (ends[::-1], "HTTP/1.1 200 OK", response)
        for direction, head, content in parts:
            body = json.dumps(content)
            self.send(direction, ACK, 1, f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    def call(self, sender, receiver, group, call, request, response):
        self.post(sender, receiver, group, call, request, {} if self.is_one_way else response)
        if self.is_one_way:
            self.post(receiver, sender, group, f"{call}-reply", response, {})

    def judge(self):
        """Return the result of Raft's properties, and the leader of each group."""
        self.record.finish()
        with contextlib.closing(open_store(self.path)) as wire:
            leaders = {group: state["leader"] for group, state in cluster_now(wire).items()}
            return Invariants(wire).check(History([])), leaders


class LastingNetwork(Network):
    """Records JSON lines. ``layout`` returns which ``connection`` of its link a call takes, and its ``greeting``."""

    def __init__(self, *arguments, **settings):
        super().__init__(*arguments, **settings)
        self.connections = {}
        self.seqs = {}

    def write(self, ends, payload):
        seq = self.seqs.get(ends, 1)
        self.send(ends, ACK, seq, payload)
        self.seqs[ends] = seq + len(payload)

    def connect(self, sender, receiver, number, greeting):
        if (sender, receiver, number) not in self.connections:
            ends = self.connections[sender, receiver, number] = (sender, next(self.client_ports)), (receiver, 8000)
            self.send(ends, SYN, 0)
            self.send(ends[::-1], SYN | ACK, 0)
            self.write(ends, greeting)
        return self.connections[sender, receiver, number]

    def post(self, sender, receiver, group, call, request, response):
        route = self.layout(sender, receiver, group, call)
        greeting = json.dumps(route["greeting"]).encode() if "greeting" in route else b""
        ends = self.connect(sender, receiver, route["connection"], greeting)
        self.write(ends, json.dumps(request | route.get("fields", {})).encode() + b"\n")
        if response:
            self.write(ends[::-1], json.dumps(response).encode() + b"\n")


class GrpcNetwork(LastingNetwork):
    """Records gRPC on one connection per link. ``layout`` returns the metadata."""

    def __init__(self, folder, layout):
        files = descriptor_pb2.FileDescriptorSet()
        file = files.file.add(name="toy.proto", package="toy", syntax="proto3")
        types = {
            "Entry": "term command",
            "vote": "term candidateId lastLogIndex lastLogTerm",
            "voteReply": "term voteGranted",
            "append": "term prevLogIndex prevLogTerm entries leaderCommit",
            "appendReply": "term success matchIndex",
        }
        special = {
            "command": {"type": "TYPE_STRING"},
            "voteGranted": {"type": "TYPE_BOOL"},
            "success": {"type": "TYPE_BOOL"},
            "entries": {"type": "TYPE_MESSAGE", "type_name": ".toy.Entry", "label": "LABEL_REPEATED"},
        }
        for name, fields in types.items():
            message = file.message_type.add(name=name)
            for number, field in enumerate(fields.split(), 1):
                message.field.add(name=field, number=number, **special.get(field, {"type": "TYPE_UINT64"}))
        service = file.service.add(name="Raft")
        for call in ("vote", "append"):
            service.method.add(name=call, input_type=f".toy.{call}", output_type=f".toy.{call}Reply")
        self.pool = descriptor_pool.DescriptorPool()
        self.pool.Add(file)
        self.streams = itertools.count(1, 2)
        super().__init__(folder, layout, descriptor=files.SerializeToString())

    def post(self, sender, receiver, group, call, request, response):
        ends = self.connect(sender, receiver, 0, PREFACE)
        stream = next(self.streams)
        head = {":method": "POST", ":path": f"/toy.Raft/{call}", **self.layout(sender, receiver, group, call)}
        parts = (ends, head, call, request), (ends[::-1], {":status": "200"}, f"{call}Reply", response)
        for direction, fields, name, content in parts:
            message = message_factory.GetMessageClass(self.pool.FindMessageTypeByName(f"toy.{name}"))(**content)
            headers = frame(1, 4, stream, hpack.Encoder().encode(fields))
            self.write(direction, headers + frame(0, 1, stream, grpc(message)))


class Group:
    """A correct group, whose nodes all have the same log."""

    def __init__(self, network, number):
        self.network = network
        self.number = number
        self.term = 0
        self.terms = [0]  # of the entries
        self.leader = 0

    def broadcast(self, call, request, response):
        for node in NODES:
            if node != self.leader:
                term = {"term": self.term}
                self.network.call(self.leader, node, self.number, call, term | request, term | response)

    def elect(self, node, *, is_new_term=True):
        self.term += is_new_term
        self.leader = node
        request = {"candidateId": node, "lastLogIndex": len(self.terms) - 1, "lastLogTerm": self.terms[-1]}
        self.broadcast("vote", request, {"voteGranted": True})
        self.append(None)

    def append(self, *commands):
        last = len(self.terms) - 1
        entries = [{"term": self.term, "command": command} for command in commands]
        request = {"prevLogIndex": last, "prevLogTerm": self.terms[-1], "entries": entries, "leaderCommit": last}
        self.broadcast("append", request, {"success": True, "matchIndex": last + len(entries)})
        self.terms += [self.term] * len(entries)


def play(network, leaders):
    """Elect these leaders, write to the last group only, and let another node take that group over."""
    groups = [Group(network, number) for number in range(len(leaders))]
    for group, leader in zip(groups, leaders, strict=True):
        group.elect(leader)
    for turn in range(8):
        groups[-1].append(f"write {turn}")
        for group in groups:
            group.append()
    groups[-1].elect(leaders[-1] % 3 + 1)
    groups[-1].append("another write")
    return groups


SHARDED = {
    "port": (lambda _sender, _receiver, group, _call: {"port": 9000 + group}, ["9000", "9001", "9002"]),
    "path 2": (lambda sender, _receiver, group, _call: {"path": f"/raft/{'abc'[group]}/{sender}"}, ["a", "b", "c"]),
    "field cluster_id": (lambda _sender, _receiver, group, _call: {"fields": {"cluster_id": group}}, ["0", "1", "2"]),
    "field tenant": (lambda _sender, _receiver, group, _call: {"fields": {"tenant": f"t{group}"}}, ["t0", "t1", "t2"]),
    "field group": (lambda _sender, _receiver, group, _call: {"fields": {"shard": group}}, ["0", "1", "2"]),
    "parameter ns": (lambda _sender, _receiver, group, _call: {"query": f"?ns={group}"}, ["0", "1", "2"]),
    "header x-log": (lambda _sender, _receiver, group, _call: {"header": f"\r\nX-Log: {group}"}, ["0", "1", "2"]),
}


@pytest.mark.parametrize("is_one_way", [False, True])
@pytest.mark.parametrize("leaders", [(1, 2, 3), (1, 1, 1)])
@pytest.mark.parametrize("clue", SHARDED)
def test_groups_are_told_apart_from_their_first_message(tmp_path, clue, leaders, is_one_way):
    layout, names = SHARDED[clue]
    network = Network(tmp_path, layout, is_one_way=is_one_way)
    groups = play(network, leaders)
    result, found = network.judge()
    assert (result.valid, result.details["unchecked"]) == (Valid.YES, []), result.sentence
    assert found == {name: f"n{group.leader}" for name, group in zip(names, groups, strict=True)}
    assert f"groups: by {clue}" in result.details["inferred"]
    with contextlib.closing(open_store(network.path)) as wire:
        assert busiest_group(wire) == names[-1]
        assert {group for (group,) in wire.execute("SELECT grp FROM messages")} == set(names)


@pytest.mark.parametrize("leaders", [(1, 2, 3), (1, 1, 1)])
@pytest.mark.parametrize(
    ("name_group", "clue", "names"),
    [
        (lambda group: {"range": {"id": group}}, "range.id", ["0", "1", "2"]),
        (lambda group: {"group": {"name": f"g{group}"}}, "group.name", ["g0", "g1", "g2"]),
        (lambda group: {"tenant": {"id": group, "node_id": 7}}, "tenant.id", ["0", "1", "2"]),
        (lambda group: {"header": {"region": {"epoch": 9, "id": group}}}, "header.region.id", ["0", "1", "2"]),
        (lambda group: {"range": ["users", group]}, "range", ["users.0", "users.1", "users.2"]),
        (lambda group: {"tenant": [{"id": group}]}, "tenant", ["0", "1", "2"]),
        (lambda group: {"shard": [1, group]}, "group", ["1.0", "1.1", "1.2"]),
        (lambda group: {"range": group + 0.5}, "range", ["0.5", "1.5", "2.5"]),
    ],
)
def test_the_id_of_a_group_may_have_any_type(tmp_path, name_group, clue, names, leaders):
    network = Network(tmp_path, lambda _sender, _receiver, group, _call: {"fields": name_group(group)})
    groups = play(network, leaders)
    result, found = network.judge()
    assert (result.valid, result.details["unchecked"]) == (Valid.YES, []), result.sentence
    assert found == {name: f"n{group.leader}" for name, group in zip(names, groups, strict=True)}
    assert f"groups: by field {clue}" in result.details["inferred"]


@pytest.mark.parametrize(
    ("body", "clues"),
    [
        ({"term": 1, "range": b"\xff\1"}, {"field range": "0xff01"}),
        ({"term": 1, "tenant": {"id": b"abc"}}, {"field tenant.id": "abc"}),
        ({"term": 1, "group_id": b"g1"}, {"field group_id": "g1", "field group": "g1"}),
        ({"ShardVote": {"term": 1, "id": "n1", "range": {"id": 4}}}, {"field range.id": "4"}),
        ({"term": 1, "leader": {"id": 2}, "range": {"leader": 2}}, {}),
    ],
)
def test_bytes_are_clues_and_the_ids_of_nodes_are_not(body, clues):
    vocabulary = Vocabulary(WireSettings())
    leaves = vocabulary.list_fields(body, [])
    content = vocabulary.flatten(leaves)
    assert list_clues(leaves, content, vocabulary.assign("", content), vocabulary) == clues


def test_a_violation_before_the_groups_are_known_is_kept_and_names_its_group(tmp_path):
    network = Network(tmp_path, SHARDED["port"][0])
    groups = [Group(network, 0), Group(network, 1)]
    groups[1].elect(1)
    groups[1].elect(2, is_new_term=False)
    groups[0].elect(1)  # its first message comes after the violation
    for group in groups * 8:
        group.append()
    result, _ = network.judge()
    assert result.valid is Valid.NO
    assert all(violation["sentence"].endswith(" (group 9001)") for violation in result.details["violations"])


def list_layouts_of_one_group():
    turns = itertools.count()
    return {
        "a port per node": lambda _sender, receiver, _group, _call: {"port": 9000 + receiver},
        "a port per sender": lambda sender, _receiver, _group, _call: {"port": 9000 + sender},
        "a port per link": lambda sender, receiver, _group, _call: {"port": 9000 + 10 * sender + receiver},
        "a port per call": lambda _sender, _receiver, _group, call: {"port": 9000 + len(call)},
        "two ports in turn": lambda *_: {"port": 9000 + next(turns) % 2},
        "three ports in turn": lambda *_: {"port": 9000 + next(turns) % 3},
        "a path per sender": lambda sender, _receiver, _group, _call: {"path": f"/raft/{sender}"},
        "an id per request": lambda *_: {"fields": {"trace": f"x{next(turns)}"}},
        "one cluster": lambda *_: {"fields": {"cluster_id": 7, "range_id": 1}},
    }


@pytest.mark.parametrize("is_one_way", [False, True])
@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("layout", list_layouts_of_one_group())
def test_one_group_stays_one_group(tmp_path, layout, has_bug, is_one_way):
    network = Network(tmp_path, list_layouts_of_one_group()[layout], is_one_way=is_one_way)
    (group,) = play(network, [1])
    if has_bug:  # two leaders of one term take turns
        group.elect(3, is_new_term=False)
        for group.leader in (2, 3) * 8:
            group.append()
    result, leaders = network.judge()
    assert (result.valid, list(leaders)) == (Valid.NO if has_bug else Valid.YES, [""]), result.sentence
    assert "group" not in result.sentence + result.details["inferred"]


def test_counters_name_no_groups_in_a_large_cluster_that_has_had_no_election(tmp_path, monkeypatch):
    monkeypatch.setitem(globals(), "NODES", range(1, 8))
    network = Network(tmp_path, lambda *_: {"fields": {"applied": len(group.terms)}})
    group = Group(network, 0)
    group.term = group.leader = 1  # it has founded the cluster alone
    for turn in range(8):
        group.append(f"write {turn}")
    result, leaders = network.judge()
    assert list(leaders) == [""]
    assert "group" not in result.sentence


def follow_advice(result):
    return tomllib.loads(re.search(r"`(.+?)`", result.sentence)[1])


@pytest.mark.parametrize("is_one_way", [False, True])
@pytest.mark.parametrize("leaders", [(1, 2, 3), (1, 1, 1)])
@pytest.mark.parametrize(("node_step", "group_step"), [(10, 1), (1, 100), (3, 1)])
def test_ports_that_depend_on_the_node_too_get_advice_that_works(tmp_path, node_step, group_step, leaders, is_one_way):
    def layout(_sender, receiver, group, _call):
        return {"port": 9000 + node_step * receiver + group_step * group}

    network = Network(tmp_path, layout, is_one_way=is_one_way)
    play(network, leaders)
    result, _ = network.judge()
    assert result.valid is Valid.UNKNOWN
    assert "several Raft groups" in result.sentence

    network = Network(tmp_path, layout, is_one_way=is_one_way, **follow_advice(result))
    play(network, leaders)
    result, found = network.judge()
    assert (result.valid, len(found)) == (Valid.YES, 3), result.sentence


@pytest.mark.parametrize("leaders", [(1, 2, 3), (1, 1, 1)])
@pytest.mark.parametrize(
    ("create", "layout", "clue"),
    [
        (GrpcNetwork, lambda _s, _r, group, _call: {"x-log": str(group)}, "header x-log"),
        (
            LastingNetwork,
            lambda s, _r, group, _c: {"connection": group, "greeting": {"from": s, "ns": group}},
            "field ns",
        ),
    ],
)
def test_metadata_and_greetings_name_groups(tmp_path, create, layout, clue, leaders):
    network = create(tmp_path, layout)
    groups = play(network, leaders)
    result, found = network.judge()
    assert (result.valid, result.details["unchecked"]) == (Valid.YES, []), result.sentence
    assert found == {str(group.number): f"n{group.leader}" for group in groups}
    assert f"groups: by {clue}" in result.details["inferred"]


@pytest.mark.parametrize("is_one_way", [False, True])
@pytest.mark.parametrize("leaders", [(1, 2, 3), (1, 1, 1), (1, 1, 2), (1, 2)])
def test_groups_that_only_have_their_own_connections_are_doubted(tmp_path, leaders, is_one_way):
    network = LastingNetwork(tmp_path, lambda _s, _r, group, _call: {"connection": group}, is_one_way=is_one_way)
    play(network, leaders)
    result, _ = network.judge()
    assert result.valid is Valid.UNKNOWN, result.sentence
    assert 'let the server send a field "group"' in result.sentence

    def layout(_sender, _receiver, group, _call):
        return {"connection": group, "fields": {"group": group}}

    network = LastingNetwork(tmp_path, layout, is_one_way=is_one_way)
    play(network, leaders)
    result, found = network.judge()
    assert (result.valid, len(found)) == (Valid.YES, len(leaders)), result.sentence


@pytest.mark.parametrize("is_one_way", [False, True])
@pytest.mark.parametrize("leaders", [(1, 2, 3), (1, 1, 2), (1, 2)])
def test_groups_without_an_id_or_lasting_connections_are_doubted(tmp_path, leaders, is_one_way):
    network = Network(tmp_path, lambda *_: {}, is_one_way=is_one_way)
    play(network, leaders)
    result, _ = network.judge()
    assert result.valid is Valid.UNKNOWN, result.sentence
    assert 'let the server send a field "group"' in result.sentence


def test_groups_without_an_id_are_doubted_if_one_node_leads_them_in_different_terms(tmp_path):
    network = LastingNetwork(tmp_path, lambda *_: {"connection": 0})
    groups = [Group(network, 0), Group(network, 1)]
    for group in (*groups, groups[1]):
        group.elect(1)
    for group in groups * 8:
        group.append(f"a write to {group.number}")
    assert network.judge()[0].valid is Valid.UNKNOWN


@pytest.mark.parametrize("has_bug", [False, True])
@pytest.mark.parametrize("size", [1, 2, 3, 5])
def test_a_pool_of_connections_is_one_group(tmp_path, size, has_bug):
    turns = itertools.count()
    network = LastingNetwork(tmp_path, lambda s, *_: {"connection": next(turns) % size, "greeting": {"hello": s}})
    (group,) = play(network, [1])
    if has_bug:
        group.elect(3, is_new_term=False)
        for group.leader in (2, 3) * 8:
            group.append()
    result, leaders = network.judge()
    assert (result.valid, list(leaders)) == (Valid.NO if has_bug else Valid.YES, [""]), result.sentence


def test_two_first_leaders_that_share_a_follower_in_a_partition_are_one_group(tmp_path):
    class Bridge(LastingNetwork):
        def call(self, sender, receiver, *rest):
            if 2 in (sender, receiver):
                super().call(sender, receiver, *rest)

    network = Bridge(tmp_path, lambda *_: {"connection": 0})
    play(network, (1, 3))
    result, _ = network.judge()
    assert result.valid is Valid.NO, result.sentence


def test_groups_that_appear_too_late_to_be_renamed_are_doubted(tmp_path, monkeypatch):
    monkeypatch.setattr(group_finder, "_MAX_EARLY_MESSAGES", 4)
    network = Network(tmp_path, SHARDED["path 2"][0])
    play(network, (1, 1))
    result, _ = network.judge()
    assert (result.valid, follow_advice(result)) == (Valid.UNKNOWN, {"group": "path 2"})


def test_idle_groups_are_doubted_if_a_name_suggests_them(tmp_path):
    network = Network(tmp_path, lambda _sender, _receiver, group, _call: {"fields": {"range_id": group}})
    Group(network, 1).elect(1)
    Group(network, 2).elect(2)
    result, _ = network.judge()
    assert (result.valid, follow_advice(result)) == (Valid.UNKNOWN, {"group": "field range_id"})


def test_groups_may_differ_in_two_ways(tmp_path):
    network = Network(tmp_path, lambda _s, _r, group, _call: {"port": 9000 + group % 2, "path": f"/{group // 2}"})
    play(network, (1, 2, 3, 1))
    result, leaders = network.judge()
    assert (result.valid, len(leaders)) == (Valid.YES, 4), result.sentence


def test_the_file_can_say_that_there_is_one_group(tmp_path):
    network = Network(tmp_path, SHARDED["port"][0], group="none")
    play(network, (1, 2))
    result, leaders = network.judge()
    assert (result.valid, list(leaders)) == (Valid.NO, [""])


def test_the_own_transport_of_hashicorp_raft_may_have_a_port_per_group(tmp_path):
    """The capture has three groups on three nodes, one of which is killed."""
    path = tmp_path / "messages.sqlite"
    record = MessageRecord(path, live=False)
    for packet in read_capture(DATA / "groups" / "hashicorp-raft-1.7.3.pcap.gz"):
        record.packet(packet.number, packet.time_ns, packet.data, None, None)
    summary = record.finish()
    assert (summary["violations"], summary["doubts"]) == (0, [])
    with contextlib.closing(open_store(path)) as wire:
        assert sorted(cluster_now(wire)) == ["9001", "9002", "9003"]


@pytest.mark.parametrize("setting", ["range_id", "path", "port % 0", "port and", 2])
def test_a_wrong_setting_is_refused_with_examples(setting):
    with pytest.raises(InputError, match='"field range_id"'):
        raft_by_names(group=setting)


@pytest.mark.parametrize(
    ("route", "settings"),
    [
        pytest.param(lambda node: {"fields": {"cluster_member": node}}, {}, id="field"),
        pytest.param(lambda node: {"header": f"\r\nX-Cluster-Node: {node}"}, {}, id="header"),
        pytest.param(lambda node: {"fields": {"region": node}}, {"fields": {"region": "ignore"}}, id="ignored field"),
    ],
)
def test_one_group_whose_requests_name_their_receiver_is_valid(tmp_path, route, settings):
    network = Network(tmp_path, lambda _sender, receiver, _group, _call: route(f"n{receiver}"), **settings)
    group = Group(network, 0)
    group.elect(1)
    group.append("a write")
    result, _ = network.judge()
    assert result.valid is Valid.YES, result.sentence
