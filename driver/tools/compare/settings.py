"""What can be said about a comparison before its first run: its settings, and what they hide."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of
from raftmon.adapters.registry import system, system_kind
from raftmon.driver.quantities import counted
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.plan import RunPlan


def describe_shared_settings(plans: Sequence[RunPlan], *, fail_over: bool) -> str:
    """Return the settings that all runs have. Those that differ are in the labels of the table.

    ``fail_over`` is that of the ledger, which adds the option to each run.
    """
    first, *others = (list(_list_settings(plan, fail_over=fail_over)) for plan in plans)
    shared = [setting for setting in first if all(setting in other for other in others)]
    return f"Settings: {', '.join(shared)}."


def _list_settings(plan: RunPlan, *, fail_over: bool) -> Iterator[str]:
    config = plan.config
    yield counted(len(plan.topology.nodes), "node")
    if config.topology != "simple":
        yield f"topology {Path(config.topology).name}"
    if config.link_latency_ms or config.topology == "simple":
        yield f"{config.link_latency_ms:g} ms between hosts"
    if config.link_jitter_ms:
        yield f"jitter {config.link_jitter_ms:g} ms"
    if config.link_loss_percent:
        yield f"{config.link_loss_percent:g}% loss"
    if system_kind(config.system).takes_election_ms:
        shortest_s, _ = traits_of(system(config.system, config.adapter_options())).election_timeout_s
        yield f"election timeout {shortest_s * 1000:g} ms"

    if config.programs:
        yield "your program"
    else:
        yield f"workload {Path(config.workload).name}"
        yield counted(config.clients, "client") + (" with fail-over" if fail_over or config.fail_over else "")
        yield "no limit on the rate" if config.rate is None else f"{config.rate:g} operations per second"
        yield f"clients' timeout {config.op_timeout_s:g} s"
    yield f"runs of {config.duration_s:g} s"


def find_why_no_failovers(plan: RunPlan) -> str:
    """Return why a run's messages will not show its failovers, or an empty text."""
    config = plan.config
    adapter = system(config.system, config.adapter_options())
    if hooks(adapter).peers_use_tls:
        return "TLS hides the messages between the nodes"
    if not config.record or not config.monitored:
        return "the messages between the nodes are not recorded"
    if spoken_codec(adapter, config.codecs) is None:
        return f"no codec reads the messages of {Path(config.system).name}"
    return ""
