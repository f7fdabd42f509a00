"""The known bugs of Consul that runs and searches recognize: those of its Raft library."""

from raftmon.adapters.hashicorp.known_bugs import KNOWN_BUGS

__all__ = ["KNOWN_BUGS"]
