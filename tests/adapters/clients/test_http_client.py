"""Requests over HTTP: each is sent once, and ends as the table of errors says."""

import ctypes
import http.server
import threading

import pytest

from raftmon.systems import Definite, HttpClient, Indefinite, Row

OUTCOMES = [Row("503", "no leader", True, "nothing was done")]


ASKED = []


class Answers(http.server.BaseHTTPRequestHandler):
    """Answers with the status in the path, and counts."""

    protocol_version = "HTTP/1.1"

    def do_PUT(self):
        status = int(self.path.strip("/"))
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        ASKED.append((status, body, self.headers["X-Token"]))
        if status == 0:
            self.close_connection = True
            return
        answer = b"" if status == 204 else b'{"said": 1}' if status == 200 else b"no leader" if status == 503 else b"?"
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_GET = do_PUT

    def log_message(self, *_):
        pass


@pytest.fixture
def client():
    ASKED.clear()
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Answers)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    made = HttpClient(server.server_address, 20.0, OUTCOMES, {"X-Token": "t"})
    yield made
    made.close()
    server.shutdown()
    server.server_close()


def test_an_answer_is_json_or_none(client):
    assert client.ask("PUT", "/200", {"a": 1}) == {"said": 1}
    assert client.ask("PUT", "/204") is None
    assert client.ask("GET", "/404", read=True) is None
    assert ASKED == [(200, b'{"a":1}', "t"), (204, b"", "t"), (404, b"", "t")]


@pytest.mark.parametrize(
    ("path", "read", "ends"),
    [("/503", False, Definite), ("/500", False, Indefinite), ("/0", False, Indefinite), ("/0", True, Definite)],
)
def test_a_failure_is_certain_only_if_nothing_can_have_been_done(client, path, read, ends):
    with pytest.raises(ends):
        client.ask("PUT", path, 1, read=read)
    assert len(ASKED) == 1


def test_a_connection_that_was_reset_while_idle_is_replaced(client):
    client.ask("PUT", "/204")
    ctypes.CDLL(None).connect(client._connection.sock.fileno(), bytes(16), 16)  # to AF_UNSPEC, which resets it
    client.ask("PUT", "/204")
    assert len(ASKED) == 2


def test_without_a_server_nothing_was_sent():
    with pytest.raises(Definite, match="nothing was sent"):
        HttpClient(("127.0.0.1", 1), 1.0, ()).ask("PUT", "/")
