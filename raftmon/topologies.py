"""The interface for writing a topology: ``from raftmon.topologies import Placement`` (docs/topologies.md)."""

from __future__ import annotations

from raftmon.driver.run.topologies.registry import PERFECT, Placement, Quality, TopologyKind, all_links, link_rules
from raftmon.setup.topology import Link, Topology

__all__ = ["PERFECT", "Link", "Placement", "Quality", "Topology", "TopologyKind", "all_links", "link_rules"]
