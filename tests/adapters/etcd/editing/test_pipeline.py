"""Requests leave without waiting, and each response finds its request, however the bytes are divided."""

import random
import socket

import pytest

from raftmon.adapters.etcd.editing.pipeline import RESPONSE_BYTES, Pipeline, RefusedError

REQUEST = b"POST /raft HTTP/1.1\r\nContent-Length: 0\r\n\r\n"
ACCEPTANCE = b"HTTP/1.1 204 No Content\r\n\r\n"
REFUSAL = b"HTTP/1.1 403 Forbidden\r\nContent-Length: 8\r\n\r\nremoved\n"


@pytest.fixture
def ends():
    """A pipeline with one request, and the server's socket."""
    client, server = socket.socketpair()
    with client, server:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 40_000)
        client.settimeout(5)
        server.settimeout(5)
        pipeline = Pipeline(client)
        pipeline.add("first", REQUEST, [])
        pipeline.write()
        assert server.recv(65536) == REQUEST
        yield pipeline, server


def test_a_request_behind_an_unanswered_one_is_sent_at_once_and_exceeds_the_buffer_of_etcd(ends):
    pipeline, server = ends

    pipeline.add("second", REQUEST, [])
    pipeline.write()

    first_line, padding, *rest = server.recv(65536).splitlines(keepends=True)
    assert len(padding) > 4096
    assert b"".join([first_line, *rest]) == REQUEST


def test_a_large_request_goes_on_where_a_full_socket_stopped_it(ends):
    pipeline, server = ends
    request = REQUEST + bytes(5000)
    block = random.Random(1).randbytes(150_000)
    pipeline.add("second", request, [block, b"", block])
    expected = request + block + block

    received = b""
    while len(received) < len(expected):
        assert pipeline.has_unsent
        pipeline.write()
        pipeline.write()
        received += server.recv(len(expected))

    assert received == expected
    assert not pipeline.has_unsent


@pytest.mark.parametrize("size", [1, 30, 1000])
def test_responses_answer_the_requests_in_order(ends, size):
    pipeline, server = ends
    for token in ("second", "third", "fourth"):
        pipeline.add(token, REQUEST, [])
    responses = ACCEPTANCE + REFUSAL + ACCEPTANCE

    answers = list(pipeline.read())
    for offset in range(0, len(responses), size):
        server.sendall(responses[offset : offset + size])
        answers += [(token, refusal and str(refusal)) for token, refusal in pipeline.read()]

    assert answers == [("first", None), ("second", "the node answered 403 Forbidden removed"), ("third", None)]
    assert list(pipeline.unanswered) == ["fourth"]


@pytest.mark.parametrize(
    ("response", "error"),
    [
        pytest.param(ACCEPTANCE * 2, "answered 204 No Content$", id="without a request"),
        pytest.param(b"HTTP/1.1 500 Error\r\n\r\n" + b"x" * 200, "answered 500 Error x{100}$", id="without a length"),
    ],
)
def test_a_response_that_cannot_be_matched_is_an_error(ends, response, error):
    pipeline, server = ends
    server.sendall(response)

    with pytest.raises(RefusedError, match=error):
        list(pipeline.read())


def test_an_endless_response_is_an_error(ends):
    pipeline, server = ends
    server.sendall(bytes(RESPONSE_BYTES))
    assert list(pipeline.read()) == []

    server.sendall(b"x")
    with pytest.raises(RefusedError, match="too long"):
        list(pipeline.read())


def test_a_closed_connection_fails_a_read_but_no_empty_write(ends):
    pipeline, server = ends
    server.close()

    pipeline.write()
    with pytest.raises(ConnectionResetError, match="it closed the connection"):
        list(pipeline.read())
