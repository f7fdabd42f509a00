"""Adapter for MariaDB with Galera: every node accepts writes, and all agree on the order of transactions.

A new cluster starts as if it had lost its power. Every node has a copy of the same data, and knows the members of the
primary component, which forms again once all are present (``pc.recovery``). So no node has to receive another's data. A
node that was down finds its last position in its tables, as MariaDB's ``galera_recovery`` does, and receives what it
missed.
"""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pymysql

from raftmon.adapters.base import Client, NodeCommand, clients_are
from raftmon.adapters.capabilities import Leadership
from raftmon.adapters.galera.client import CLIENT_PORT, GaleraClient, make_table, open_connection, rows
from raftmon.adapters.hooks import CRASH
from raftmon.adapters.options import Options
from raftmon.adapters.polling import ask_until
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.topology import Host, Topology

_ASK_AGAIN_S = 0.2
_ALL_STATEMENTS = 7
_PROMISES = {
    "register": "counted-registers",
    "set-full": "g-set",
    "list-append": "list-append:level=snapshot-isolation",
}
"""What its manual describes unless reads wait: a variant of snapshot isolation, and reads that may be stale.

It lists lost updates as a known anomaly.
"""
_FAILURES = (pymysql.Error, OSError, KeyError, ValueError)
_STATE = """\
# GALERA saved state
version: 2.1
uuid:    7261ffe0-6d6f-11ee-8000-000000000000
seqno:   0
safe_to_bootstrap: 0
"""
_START = """\
#!/bin/sh
# The first start goes on from the state that all nodes begin with; each later one asks the tables how far it came.
mkdir {folder}/started 2>/dev/null && exec {server}
position=$({server} --wsrep-recover 2>&1 | sed -n 's/.*WSREP: Recovered position: *//p' | tail -n 1)
exec {server} --wsrep-start-position="$position"
"""
_BACKUP_SETTINGS = "[mariabackup]\nloose-skip-check-privileges\n"
"""mariadb-backup copies all data to a node that missed too much. It cannot ask a server without grant tables for its
privileges, and that node would abort.
"""
_TIMEOUTS = (
    "evs.keepalive_period=PT0.2S;evs.inactive_check_period=PT0.2S;evs.suspect_timeout=PT1S;evs.inactive_timeout=PT4S;"
    "evs.install_timeout=PT4S;gmcast.peer_timeout=PT2S;gmcast.time_wait=PT1S"
)
"""How soon a silent node counts as gone, and may return. The defaults of 5 to 15 s are too long for a short run."""


class GaleraAdapter:
    """A cluster of MariaDB servers.

    Options: ``server`` (path of the launcher that ``raftmon servers install galera`` creates), ``server_flags``
    (further flags of mariadbd), ``sync_wait`` (MariaDB's ``wsrep_sync_wait``: with 0, its default, nodes read their own
    data; with 7, every statement waits for transactions that were committed elsewhere, and the checks are stricter),
    ``flush`` (1; MariaDB's ``innodb_flush_log_at_trx_commit``, for which Galera's manual recommends 0).

    Unless ``sync_wait`` is given, raftmon's own reads at the end of a run wait. This distinguishes late data from lost
    data.
    """

    name = "galera"
    survives = (CRASH,)  # after a crash of the majority, the cluster may have to be bootstrapped manually
    needs_majority = False  # a primary component may shrink to one node
    transparent = True  # nodes report the addresses that they bind to each other
    client_port = CLIENT_PORT
    client_class = clients_are(GaleraClient)

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        given = Options(self.name, options)
        self._server = given.text("server", None)
        self._flags = given.server_flags(
            written=r"h|socket|[\w-]*(?:datadir|tmpdir|home.dir|directory|(?:log|pid).file|log.bin|log.error|relay.log)(?:.index)?",
            unanchored="h|datadir",
        )
        wait = given.number("sync_wait", None, most=15)
        self._flush = given.number("flush", 1, most=2)
        given.done()

        self._sync_wait = _ALL_STATEMENTS if wait is None else int(wait)
        self._has_default_sync_wait = wait is None
        # Unless reads wait for the other nodes' commits, weaker checkers apply.
        self.promises = {} if wait else _PROMISES

    def command(self, node: Host, topology: Topology, folder: Path) -> NodeCommand:
        """See ``Adapter``. The data of a new node are copied immediately. A script starts the server."""
        launcher = shutil.which(self._server or "mariadbd")
        root = Path(launcher).resolve().parent if launcher else None
        if launcher is None or root is None or not (root / "template").is_dir():
            problem = f"{self._server!r} is none" if self._server else "there is none"
            raise InputError(f"galera needs the launcher that `raftmon servers install galera` makes: {problem}")

        data = folder / "data"
        # A new node starts as if it recovered from a power cut, with the same data and members as all others.
        if not (data / "grastate.dat").exists():
            shutil.copytree(root / "template", data, dirs_exist_ok=True)
            (data / "grastate.dat").write_text(_STATE)
            (data / "gvwstate.dat").write_text(_last_view(node, topology))

        server = shlex.join([launcher, *self._settings(node, topology, root, folder), *self._flags])
        script = folder / "start.sh"
        script.write_text(_START.format(folder=shlex.quote(str(folder)), server=server))
        (folder / "my.cnf").write_text(_BACKUP_SETTINGS)
        search_path = f"{root}/usr/bin:{root}/usr/sbin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return NodeCommand(("/bin/sh", str(script)), data, {"PATH": search_path, "MYSQL_HOME": str(folder)})

    def _settings(self, node: Host, topology: Topology, root: Path, folder: Path) -> list[str]:
        peers = ",".join(peer.presented for peer in topology.nodes)
        return [
            "--no-defaults",
            "--user=root",
            f"--basedir={root}/usr",
            f"--datadir={folder}/data",
            f"--lc-messages-dir={root}/usr/share/mysql",
            f"--character-sets-dir={root}/usr/share/mysql/charsets",
            f"--plugin-dir={root}/usr/lib/mysql/plugin",
            "--socket=sql.socket",
            f"--pid-file={folder}/pid",
            f"--bind-address={node.address}",
            f"--port={CLIENT_PORT}",
            "--skip-name-resolve",
            "--skip-grant-tables",
            "--max-connections=2000",
            "--binlog-format=ROW",
            "--innodb-autoinc-lock-mode=2",
            "--innodb-log-file-size=8M",
            # No --innodb-buffer-pool-size: a state transfer passes it on to mariadb-backup, which in 10.11 refuses it.
            "--innodb-flush-method=fsync",  # raftmon's own filesystem does not support O_DIRECT
            f"--innodb-flush-log-at-trx-commit={self._flush}",
            "--wsrep-on=1",
            f"--wsrep-provider={root}/usr/lib/galera/libgalera_smm.so",
            f"--wsrep-cluster-address=gcomm://{peers}",
            f"--wsrep-node-address={node.presented}",
            f"--wsrep-node-name={node.name}",
            "--wsrep-sst-method=mariabackup",
            "--wsrep-sst-auth=root:root",  # else newer releases create a user, which --skip-grant-tables forbids
            f"--wsrep-provider-options=gcache.size=64M;{_TIMEOUTS}",
        ]

    def ready(self, node: Host, topology: Topology, timeout_s: float) -> bool:
        """See ``Adapter``. The node must be synced with the primary component, and have the table of registers."""
        del topology

        def is_synced(left_s: float) -> bool:
            try:
                if _status(node, left_s)["wsrep_local_state_comment"] != "Synced":
                    return False
                make_table(node.address, left_s)
            except _FAILURES:
                return False
            return True

        return ask_until(is_synced, timeout_s, _ASK_AGAIN_S)

    def connect(self, node: Host, timeout_s: float) -> Client:
        """See ``Adapter``. The client uses only this node."""
        return GaleraClient(node.address, timeout_s, sync_wait=self._sync_wait)

    def native(self, node: Host, timeout_s: float) -> Any:
        """See ``Native``. This is a connection of PyMySQL, with autocommit."""
        return open_connection(node.address, timeout_s)

    def use_folder(self, path: Path) -> None:
        """See ``Adapter``. Client hosts' reads do not wait, which is the default, unless ``sync_wait`` is given."""
        del path
        if self._has_default_sync_wait:
            self._sync_wait = 0

    def leadership(self, node: Host, timeout_s: float) -> Leadership | None:
        """See ``Leader``. The first member of the primary component counts as the leader, and its view as the term.

        All nodes accept writes. The first member starts the exchange of states when the members change.
        """
        try:
            status = _status(node, timeout_s)
            is_first_member = status["wsrep_cluster_status"] == "Primary" and status["wsrep_local_index"] == "0"
            view = int(status["wsrep_cluster_conf_id"])
        except _FAILURES:
            return None
        # Outside of the primary component, the view is the largest unsigned number.
        return Leadership(is_first_member, view if view < 2**63 else 0)

    def applied_index(self, node: Host, timeout_s: float) -> int | None:
        """See ``Inspect``. The index is the number of the last transaction that the node committed."""
        try:
            return int(_status(node, timeout_s)["wsrep_last_committed"])
        except _FAILURES:
            return None

    def contents(self, node: Host, limit: int, timeout_s: float, after: str = "") -> dict[str, list[Any]]:
        """See ``Inspect``. Instead of a revision, each row has the number of values it has had."""
        query = "SELECT k, n, v FROM raftmon.registers WHERE k > %s ORDER BY k LIMIT %s"
        try:
            registers = rows(node.address, timeout_s, query, (after, limit))
            return {key: [count, value] for key, count, value in registers}
        except _FAILURES as error:
            raise RaftmonError(f"{node.name} did not return its rows: {error}") from error

    def node_time(self, node: Host, timeout_s: float) -> float | None:
        """See ``NodeClock``. The time is that of ``UNIX_TIMESTAMP``."""
        try:
            ((seconds,),) = rows(node.address, timeout_s, "SELECT UNIX_TIMESTAMP(NOW(6))")
            return float(seconds)
        except _FAILURES:
            return None


def _last_view(node: Host, topology: Topology) -> str:
    """Return ``gvwstate.dat`` for a node of a primary component that had all nodes."""
    uuids = {peer.name: f"{number:08x}-6d6f-11ee-8000-7261ffe06d6f" for number, peer in enumerate(topology.nodes, 1)}
    members = "".join(f"member: {uuid} 0\n" for uuid in uuids.values())
    first_uuid = next(iter(uuids.values()))
    return f"my_uuid: {uuids[node.name]}\n#vwbeg\nview_id: 3 {first_uuid} 1\nbootstrap: 0\n{members}#vwend\n"


def _status(node: Host, timeout_s: float) -> dict[str, str]:
    return dict(rows(node.address, timeout_s, "SHOW GLOBAL STATUS LIKE 'wsrep_%'"))
