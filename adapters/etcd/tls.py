"""Mutual TLS of an etcd cluster: which connections use it, their certificates, and etcd's flags for them."""

from __future__ import annotations

from pathlib import Path

from raftmon.adapters.tls_identity import TlsIdentity
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Host

MODES = ("off", "peers", "clients", "all")


class EtcdTls:
    """The TLS of one cluster. ``mode`` is one of MODES."""

    def __init__(self, mode: str) -> None:
        self.of_peers = mode in ("peers", "all")
        self.of_clients = mode in ("clients", "all")
        self.peer_scheme = "https" if self.of_peers else "http"
        self.client_scheme = "https" if self.of_clients else "http"
        self._client: TlsIdentity | None = None

    def use_folder(self, run_folder: Path) -> None:
        """Keep the certificates in this run's folder, where all of its processes find them."""
        self._client = TlsIdentity.of_client(run_folder)

    @property
    def for_client_port(self) -> TlsIdentity | None:
        """The identity for connections to the client port, or None if that port has no TLS."""
        return self._get_client() if self.of_clients else None

    @property
    def for_peer_port(self) -> TlsIdentity | None:
        """The identity for connections to the peer port, or None if that port has no TLS."""
        return self._get_client() if self.of_peers else None

    def _get_client(self) -> TlsIdentity:
        if self._client is None:
            raise RaftmonError("this etcd adapter has no certificates: call use_folder with the run's folder first")
        return self._client

    def prepare_node(self, node: Host, node_folder: Path) -> list[str]:
        """Issue the node's certificate, and return etcd's flags for it. Empty without TLS."""
        if not (self.of_peers or self.of_clients):
            return []

        from raftmon.adapters.certificates import issue_certificate  # cryptography is slow to import

        if self._client is None:  # a cluster that is not part of a run
            self.use_folder(node_folder.parent)
        client = self._get_client()
        issue_certificate(client)

        # Clients dial the real address. Peers dial the presented one, and check that connections come from it.
        identity = TlsIdentity(client.folder, node.name)
        issue_certificate(identity, (node.address, node.presented))

        settings = (
            f"cert-file={identity.certificate}",
            f"key-file={identity.key}",
            f"trusted-ca-file={identity.authority}",
            "client-cert-auth=true",
        )
        prefixes = [prefix for prefix, has_tls in (("--peer-", self.of_peers), ("--", self.of_clients)) if has_tls]
        return [prefix + setting for prefix in prefixes for setting in settings]
