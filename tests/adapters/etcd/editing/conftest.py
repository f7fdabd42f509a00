"""Fixtures for the tests that post messages."""

import socket

import pytest

from raftmon.adapters.etcd.editing.agent import EtcdPeers
from tests.adapters.etcd.editing.peer import Peer


@pytest.fixture
def peer():
    peer = Peer()
    yield peer
    peer.die()


@pytest.fixture
def closed_port():
    """An address that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()


@pytest.fixture
def connections(monkeypatch):
    """The sockets that were opened to nodes. The list keeps the garbage collector from closing them."""
    opened = []
    connect = EtcdPeers.connect

    def connect_and_remember(peers, target):
        connection = connect(peers, target)
        opened.append(connection)
        return connection

    monkeypatch.setattr(EtcdPeers, "connect", connect_and_remember)
    return opened
