"""Installs the servers that tests use, and records those that this machine cannot get (missing_servers.py)."""

import json
import os
import shutil
import sys
from pathlib import Path

from raftmon.setup.binaries import servers
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.cache import cache_home

_PACKAGED = [
    "etcd@3.5.30",
    "etcd@3.5.16",
    "etcd@3.4.23",
    "etcd@3.5.1",
    "nats@2.15.1",
    "nats@2.9.10",
    "nats@2.10.27",
    "ovsdb@3.1.0",
    "dqlite@1.11.5",
    "consul@1.8.7",
    "rabbitmq@3.10.8",
    "redis@7.0.15",
    "galera@10.11",
]


def get_record_path() -> Path:
    """Return the JSON file with the reason for each server that could not be installed."""
    return cache_home() / "unavailable.json"


def list_tested() -> list[str]:
    """Return the releases that tests use."""
    systems = ["hashicorp-raft", "kafka", "zookeeper"]
    if shutil.which("npm"):
        systems.append("antietcd")
    return _PACKAGED + [f"{system}@{servers.own_versions(system)[0]}" for system in systems]


def main() -> int:
    installed = {recipe.spec for recipe, binary in servers.available() if binary}
    reasons = {}
    for spec in list_tested():
        if spec not in installed:
            print(f"setup: fetching {spec}", file=sys.stderr)
        try:
            servers.resolve(spec)
        except RaftmonError as error:
            reasons[spec] = str(error.__cause__ or error)
            print(f"setup: the tests of {spec} cannot run: {reasons[spec]}", file=sys.stderr)

    get_record_path().write_text(json.dumps(reasons, indent=1))
    return 1 if reasons and os.environ.get("CI") == "true" else 0


if __name__ == "__main__":
    sys.exit(main())
