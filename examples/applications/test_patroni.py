"""Cuts off the site of Patroni's primary, and asks PostgreSQL who takes writes (docs/applications.md)."""

import json
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import psycopg2
import pytest

from raftmon.testing import eventually

PATRONI = ["sh", Path(__file__).with_name("patroni.sh")]


def sql(host, statement):
    """Return the first value of the result, or None if PostgreSQL is down or refuses the statement."""
    try:
        with closing(psycopg2.connect(host=host, user="postgres", connect_timeout=5)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(statement)
            return cursor.fetchone()[0]
    except psycopg2.Error:
        time.sleep(0.5)  # each attempt starts a server process
        return None


def list_failsafe_members(host):
    """Return the members that Patroni allows to become the primary."""
    with closing(HTTPConnection(host, 8008)) as api:
        api.request("GET", "/failsafe")
        response = api.getresponse()
        return json.load(response) if response.status == 200 else {}


@pytest.mark.cluster(client_hosts=2)
def test_the_replica_takes_over_from_a_lost_site(cluster):
    cluster.spawn("c1", PATRONI, user="nobody")
    eventually(lambda: sql("c1", "CREATE TABLE orders AS SELECT 1 AS id; TABLE orders"), "a primary", 120)
    cluster.spawn("c2", PATRONI, user="nobody")
    eventually(lambda: sql("c2", "TABLE orders"), "a replica", 120)
    eventually(lambda: "c2" in list_failsafe_members("c2"), "that c2 may be promoted", 120)

    with cluster.isolate(["n1", "c1"]):
        eventually(lambda: sql("c2", "INSERT INTO orders VALUES (2) RETURNING id"), "a write on c2", 120)
        eventually(lambda: sql("c1", "SELECT pg_is_in_recovery()"), "that c1 is read-only", 120)
    assert sql("c2", "SELECT array_agg(id ORDER BY id) FROM orders") == [1, 2]
