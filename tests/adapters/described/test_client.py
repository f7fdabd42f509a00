"""The client of a described system, against small servers on the loopback interface."""

import contextlib
import http.server
import json
import socketserver
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import NamedTuple
from urllib.parse import unquote

import grpc
import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.leader_search import PROBE_KEY
from raftmon.adapters.registry import system
from raftmon.setup.errors import InputError
from raftmon.setup.util.marked_values import mark_value

ODD_KEY = 'a "b"/c?d&e={value} $(f)\n'
PROBE = f"/{PROBE_KEY}"


class Node(NamedTuple):
    name: str
    address: str


NODES = [Node(f"n{number}", f"127.0.0.{number}") for number in (1, 2, 3)]


def connect(folder, **keys):
    path = folder / "mine.toml"
    path.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in {"node": "true", **keys}.items()))
    return system(str(path)).connect(NODES[0], 30.0, SimpleNamespace(nodes=NODES))


@contextlib.contextmanager
def serving(address, handler):
    with socketserver.TCPServer(address, handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def list_paths(requests):
    return [path for path, _ in requests]


class Scripted(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.requests.append((self.path, self.rfile.read(int(self.headers["Content-Length"]))))
        responses = self.server.responses  # the last one stays
        status, text = responses.pop(0) if len(responses) > 1 else responses[0]
        self.send_response_only(status)
        self.send_header("Location", text)
        self.end_headers()
        self.wfile.write(text.encode())


@pytest.fixture
def answering(tmp_path):
    """Return a function that starts one server per response, and returns a client and each server's requests."""
    with contextlib.ExitStack() as stack:

        def start(*responses, **keys):
            port = 0
            requests = []
            for node, response in zip(NODES, responses, strict=False):
                server = stack.enter_context(serving((node.address, port), Scripted))
                server.responses = response if isinstance(response, list) else [response]
                server.requests = []
                requests.append(server.requests)
                port = server.server_address[1]

            get = f"POST http://{{host}}:{port}/{{key}}"
            put = get + ' {"{key}": "{value}"}'
            return connect(tmp_path, get=get, put=put, cas=get + " {expected} {value}", **keys), requests

        yield start


def test_a_key_stays_data_in_urls_and_json(answering):
    client, (requests,) = answering((200, '{"wrongLeader": false, "error": ""}'))
    client.write(ODD_KEY, 7)

    _probe, (path, body) = requests
    assert not set(path[1:]) & set("/?& ")
    assert unquote(path[1:]) == ODD_KEY
    assert json.loads(body) == {ODD_KEY: mark_value(ODD_KEY, 7)}


@pytest.mark.parametrize("refusal", [(503, "Not the leader"), (307, "http://127.0.0.3:1/"), (302, "localhost:1")])
def test_a_refused_write_reaches_the_leader_once(answering, refusal):
    client, requests = answering(refusal, refusal, (200, ""))
    client.write("k", 1)
    assert [list_paths(received).count("/k") for received in requests] == [0, 0, 1]
    assert client.served_by == "n3"


@pytest.mark.parametrize("refusal", [(503, "ErrWrongLeader"), (307, "http://127.0.0.2:1/")])
@pytest.mark.parametrize("change", [lambda client: client.write("k", 2), lambda client: client.cas("k", 1, 2)])
def test_a_write_that_a_deposed_leader_refuses_is_unknown_and_the_next_one_finds_the_leader(answering, refusal, change):
    client, (deposed, leader) = answering([(200, ""), refusal], (200, ""))
    with pytest.raises(Indefinite):
        change(client)
    assert (list_paths(deposed), leader) == ([PROBE, "/k"], [])

    change(client)
    assert (list_paths(deposed), list_paths(leader)) == ([PROBE, "/k", PROBE], [PROBE, "/k"])


def test_a_sharded_system_is_probed_by_a_read_of_the_key_after_one_lost_write(answering):
    refusal = (503, "not leader")
    client, (probe_leader, key_leader) = answering([(200, ""), refusal, (200, ""), refusal], (200, ""))
    with pytest.raises(Indefinite):
        client.write("k", 1)

    client.write("k", 2)

    writes = [[body for path, body in requests if path == "/k" and body] for requests in (probe_leader, key_leader)]
    assert [list(map(json.loads, bodies)) for bodies in writes] == [[{"k": mark_value("k", value)}] for value in (1, 2)]


@pytest.mark.parametrize(("election_ms", "paths"), [(3_600_000, [PROBE, "/k", "/k"]), (1, [PROBE, "/k"] * 2)])
def test_a_leader_is_probed_again_once_another_may_have_been_elected(answering, election_ms, paths):
    client, (follower, leader) = answering((503, "not leader"), (200, ""), election_timeout_ms=[election_ms] * 2)
    client.write("k", 1)
    time.sleep(0.002)
    client.write("k", 2)
    assert (list_paths(follower), list_paths(leader)) == ([PROBE] * 2, paths)


def test_a_write_has_failed_if_all_nodes_refuse_its_probe(answering):
    client, requests = answering(*[(503, "not leader")] * 3)
    with pytest.raises(Definite, match="no leader"):
        client.write("k", 1)
    assert list(map(list_paths, requests)) == [[PROBE]] * 3


def test_a_deposed_leader_that_failed_a_request_is_asked_last(answering):
    for _ in range(20):  # the order of the other nodes is random
        client, (_, deposed, leader) = answering((503, "not leader"), (504, "timeout"), (200, mark_value("k", 1)))
        for _ in range(2):
            with contextlib.suppress(Definite):
                client.read("k")
        assert leader
        assert len(deposed) <= 1


@pytest.mark.parametrize("response", [(500, "oops"), (200, '{"success": false}'), (303, "/done")])
def test_a_write_with_an_unknown_outcome_is_not_repeated(answering, response):
    client, requests = answering(response, (200, ""))
    with pytest.raises(Indefinite):
        client.write("k", 1)
    assert list(map(list_paths, requests)) == [[PROBE, "/k"], []]


@pytest.mark.parametrize(
    ("status", "previous", "error"),
    [(200, 1, None), (200, 11, Definite), (200, None, Definite), (500, None, Indefinite)],
)
def test_a_cas_may_return_the_previous_value(answering, status, previous, error):
    body = json.dumps({"previous": "" if previous is None else mark_value("k", previous)})
    client, _ = answering((status, body), mismatch='"previous": "(?!{expected}")')
    with pytest.raises(error) if error else contextlib.nullcontext():
        client.cas("k", 1, 2)


def test_followers_that_refuse_unclearly_get_only_probes(answering):
    client, requests = answering((500, "oops"), (200, ""), only_leader_answers=True)
    client.write("k", 1)
    assert ["/k" in dict(received) for received in requests] == [False, True]


@pytest.mark.parametrize(
    ("refusal", "keys"),
    [
        ((503, "Not the leader"), {}),
        ((307, "http://127.0.0.2:1/"), {}),
        ((503, "Not the leader"), {"only_leader_answers": True}),
    ],
)
def test_a_client_that_stays_at_its_node_sends_no_probe_and_follows_no_refusal(answering, refusal, keys):
    client, requests = answering(refusal, (200, ""), **keys)
    client.stay_at_node()
    with pytest.raises(Indefinite):
        client.write("k", 1)
    assert [[path for path, _ in received] for received in requests] == [["/k"], []]
    assert client.served_by == "n1"


@pytest.mark.parametrize(
    ("response", "value"),
    [
        ((200, f"<{mark_value('k', 5)}>"), 5),
        ((200, "rm6b9x35z"), "damaged: rm6b9x35z"),
        ((404, ""), None),
        ((200, mark_value("j", 5)), "the value 5 of j"),
    ],
)
def test_a_read_returns_what_the_response_has(answering, response, value):
    client, _ = answering(response)
    assert client.read("k") == value


def test_a_response_that_is_not_understood_is_not_a_missing_key(answering):
    client, _ = answering((200, "busy"))
    with pytest.raises(Definite, match=r"200 busy.*missing"):
        client.read("k")


@pytest.mark.parametrize(("status", "error"), [(409, Definite), (500, Indefinite)])
def test_only_a_mismatch_fails_a_cas(answering, status, error):
    client, _ = answering((status, ""))
    with pytest.raises(error) as raised:
        client.cas("k", 1, 2)
    assert getattr(raised.value, "is_mismatch", False) == (status == 409)


def test_a_key_stays_one_argument_of_a_command(tmp_path):
    (tmp_path / "put.sh").write_text('printf %s "$1" > key; echo "$2" > value')
    client = connect(tmp_path, put="sh put.sh {key} {value}", get="sh -c 'cat value' {key}")
    client.write(ODD_KEY, [1, "x"])
    assert (tmp_path / "key").read_text() == ODD_KEY
    assert client.read(ODD_KEY) == [1, "x"]


def test_a_key_stays_one_word_of_a_line(tmp_path):
    store = {}

    class Lines(socketserver.StreamRequestHandler):
        def handle(self):
            _verb, key, *values = self.rfile.readline().split()
            self.wfile.write(store.setdefault(key, *values) + b"\n")

    with serving((NODES[0].address, 0), Lines) as server:
        url = f"tcp://{{host}}:{server.server_address[1]}"
        client = connect(tmp_path, put=url + " SET {key} {value}", get=url + " GET {key}")
        client.write(ODD_KEY, 3)
        assert client.read(ODD_KEY) == 3


@pytest.mark.slow
def test_grpc_takes_a_proto_with_imports_and_bytes(tmp_path):
    (tmp_path / "kv.proto").write_text(
        'syntax = "proto3"; package kv; import "google/protobuf/empty.proto";'
        "message Pair { string key = 1; bytes value = 2; }"
        "service Store { rpc Put(Pair) returns (google.protobuf.Empty); rpc Get(Pair) returns (Pair); }"
    )
    written = []
    methods = {
        "Put": grpc.unary_unary_rpc_method_handler(lambda pair, _: written.append(pair) or b""),
        "Get": grpc.unary_unary_rpc_method_handler(lambda *_: written[-1]),
    }
    server = grpc.server(ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("kv.Store", methods)])
    url = f"grpc://{{host}}:{server.add_insecure_port('127.0.0.1:0')}"
    keys = {"proto": "kv.proto", "put": url + '/Put {"key": "{key}", "value": "{value}"}'}
    client = connect(tmp_path, **keys, get=url + '/Store/Get {"key": "{key}"}')

    server.start()
    try:
        client.write(ODD_KEY, 4)
        assert client.read(ODD_KEY) == 4
        assert mark_value(ODD_KEY, 4).encode() in written[-1]
    finally:
        client.close()
        server.stop(0).wait()

    with pytest.raises(Definite, match="nothing was sent"):
        client.write("k", 5)
    with pytest.raises(InputError, match=r'line 4, get: .*no field named "name"'):
        connect(tmp_path, **keys, get=url + '/Get {"name": "{key}"}')


def test_a_local_read_asks_the_own_node_even_if_only_the_leader_answers_writes(answering):
    client, requests = answering((404, ""), (200, mark_value("k", 1)), only_leader_answers=True, reads="local")

    assert client.read("k") is None
    assert requests[1] == []


def test_a_follower_that_fails_local_reads_leaves_them_to_the_leader_but_not_its_own_store(answering):
    client, _ = answering((500, ""), (200, mark_value("k", 1)), only_leader_answers=True, reads="local")

    assert client.read("k") == 1
    with pytest.raises(Definite, match="n1 answered get with '500'"):
        client.read_local("k")


def test_a_confirmed_write_succeeds_only_if_it_is_read_back(answering):
    client, _ = answering((200, mark_value("k", 1)), answers_before_commit=True)
    client.write("k", 2)
    client.confirm_writes()
    client.write("k", 1)

    client._timeout_s = 0.2
    with pytest.raises(Indefinite):
        client.write("k", 2)


@pytest.mark.parametrize("get", ["tcp://{host}:PORT GET {key_base64} {key}", "GET http://{host}:PORT/{key_base64}"])
def test_base64_is_escaped_only_in_a_url(tmp_path, get):
    received = []

    class Recording(socketserver.BaseRequestHandler):
        def handle(self):
            received.append(self.request.recv(1000))
            self.request.sendall(b"HTTP/1.0 404 no such key\r\n\r\n")

    with serving(("127.0.0.1", 0), Recording) as server:
        get = get.replace("PORT", str(server.server_address[1]))
        connect(tmp_path, get=get, put="true {key} {value}", **{"headers.Key": "{key_base64} {key}"}).read("k ?1")
    assert b" ayA/MQ== k%20%3F1" in received[0]
    assert (b"/ayA%2FMQ%3D%3D" in received[0]) == ("http" in get)


@pytest.mark.parametrize(("missing", "outcome"), [("^EXIT 1", Indefinite), ("absent", Definite)])
def test_a_bare_failure_does_not_show_that_a_cas_found_no_key(tmp_path, missing, outcome):
    cas = "sh -c 'echo absent; exit 1' {key} {expected} {value}"
    with pytest.raises(outcome):
        connect(tmp_path, get="true {key}", put="true {key} {value}", cas=cas, missing=missing).cas("k", 1, 2)


def test_a_missing_import_of_a_proto_names_the_descriptor(tmp_path):
    (tmp_path / "kv.proto").write_text('syntax = "proto3"; import "google/api/annotations.proto";')

    with pytest.raises(InputError, match=r"annotations.proto: File not found.*--include_imports.*descriptor"):
        connect(tmp_path, proto="kv.proto", put="true {key} {value}", get="true {key}")


@pytest.mark.parametrize("command", ["echo NOT_FOUND {key}", "sh -c 'echo NOT_FOUND; exit 1' {key}"])
def test_an_output_that_begins_with_not_found_is_a_missing_key(tmp_path, command):
    assert connect(tmp_path, put="true {key} {value}", get=command).read("k") is None
