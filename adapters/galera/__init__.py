"""MariaDB with Galera."""

from raftmon.adapters.declarations import Documented, SystemKind

SYSTEMS = {
    "galera": SystemKind(
        "raftmon.adapters.galera.adapter:GaleraAdapter",
        "MariaDB with Galera: every node takes writes",
        "galera",
        promised=Documented(
            "A variant of snapshot isolation in which updates can be lost. A read may miss what was just committed "
            "through another node.",
            "https://mariadb.com/docs/galera-cluster/reference/mariadb-galera-cluster-known-limitations"
            "#consistency-and-isolation-anomalies",
        ),
        recommended=Documented(
            "A variant of snapshot isolation in which updates can be lost. Each statement first waits for what was "
            "committed anywhere.",
            "https://mariadb.com/docs/galera-cluster/reference/galera-cluster-system-variables#wsrep_sync_wait",
            ("sync_wait=7",),
        ),
    )
}
