"""Galera issue 618: two transactions on different nodes change a value that both have read, and one change is lost.

Galera certifies a transaction against those that its node had not applied when it wrote, not when it read. A
transaction that reads, waits until the other node's change is applied, and then writes is therefore committed.
"""

import pymysql

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="an update is lost between two nodes",
    seen="two transactions add one to the same row, both commit, and the row has grown by one",
    needs="no fault: one transaction reads, and writes only after the other's change has arrived",
    affected=("galera@10.11",),
    options={"server_flags": ["--innodb-snapshot-isolation=OFF"]},
    control_options={"server_flags": ["--innodb-snapshot-isolation=ON"]},
    fixed="innodb_snapshot_isolation=ON avoids it",
    report="https://github.com/mariadb-corporation/galera/issues/618",
    documented=True,
    newest_tried="10.11",
    promise="Nothing: the manual has lost updates among the known limitations of isolation between nodes.",
    promise_source="https://mariadb.com/docs/galera-cluster/reference/mariadb-galera-cluster-known-limitations",
)


def play(stage: Stage) -> str | None:
    """Read 0 at both nodes, write 1 at n2, wait until n1 has applied this, and write 1 at n1."""
    first, second, observer = (stage.native(node).cursor() for node in ("n1", "n2", "n1"))

    def read_counter(cursor: pymysql.cursors.Cursor) -> int:
        cursor.execute("SELECT n FROM lost.counter")
        ((counter,),) = cursor.fetchall()
        return int(counter)

    second.execute("CREATE DATABASE lost")
    second.execute("CREATE TABLE lost.counter (id INT PRIMARY KEY, n INT)")
    second.execute("INSERT INTO lost.counter VALUES (1, 0)")
    stage.until(lambda: read_counter(observer) == 0, "the row at n1")

    for cursor in (first, second):
        cursor.execute("BEGIN")
        if read_counter(cursor) != 0:
            raise CouldNotSetUp("a transaction began too late")
    second.execute("UPDATE lost.counter SET n = 1")
    second.execute("COMMIT")
    stage.until(lambda: read_counter(observer) == 1, "n2's change at n1")

    try:
        first.execute("UPDATE lost.counter SET n = 1")
        first.execute("COMMIT")
    except pymysql.Error:
        return None  # refused, as a lost update has to be
    return f"two transactions read 0 and added one, both committed, and the row holds {read_counter(observer)}"
