"""Topologies: the hosts, and the quality of the links between them."""

from __future__ import annotations

from raftmon.driver.run.topologies.registry import TOPOLOGIES, Placement, Quality, TopologyKind, place

__all__ = ["TOPOLOGIES", "Placement", "Quality", "TopologyKind", "place"]
