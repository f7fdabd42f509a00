"""Measures how fast a member of etcd answers its peers' probes. These wait for a CPU, but for no disk."""

from __future__ import annotations

import numpy as np

from raftmon.driver.analysis.findings.columns.series import MEDIAN, Delays, Period
from raftmon.driver.analysis.findings.visibility.timing import RETRY_S, STALL_S
from raftmon.driver.analysis.findings.visibility.traffic import Traffic

LATE_RESPONSE_S = 0.04
"""Longer than a process waits for its turn on a busy CPU."""
STARVED_SHARE = 0.4
"""Of late responses. A throttled process answers the others at once."""
_PROBE_BYTES = range(91, 200)  # GET /raft/probing, with or without TLS


def measure_responses(traffic: Traffic, member: str) -> Delays:
    """Return how long a member took to answer probes and other HTTP requests, which wait for no disk."""
    parts = [Delays(np.empty(0), np.empty(0, int), np.empty(0))]
    for link in (link for link in traffic.links if link[1] == member):
        sent, received = traffic.links[link], traffic.links[link[::-1]]
        requests = sent[sent.is_new_data & np.isin(sent.port, traffic.network.ports)]
        requests = requests[np.isin(requests.size, _PROBE_BYTES) & (requests.wait_s < STALL_S)]
        responses = received[received.is_new_data & np.isin(received.flow, requests.flow ^ 1)]
        if not responses:
            continue

        # Sort by connection and time at once, to find the next response on the same connection.
        span_s = 2 * traffic.period.length_s + 1
        keys = np.append(np.sort((responses.flow ^ 1) * span_s + responses.time_s), np.inf)
        wanted = requests.flow * span_s + requests.time_s
        delays_s = keys[keys.searchsorted(wanted)] - wanted - traffic.measure_network_s(link, traffic.period, MEDIAN)
        parts.append(Delays(requests.time_s, requests.packet, np.maximum(delays_s, 0))[delays_s < RETRY_S])
    return Delays.merge(parts)


def is_starved(traffic: Traffic, member: str, period: Period) -> bool:
    """Whether a member was late even with what needs no disk."""
    responses = measure_responses(traffic, member).during(period.widen(RETRY_S))
    late = select_late(responses)
    return late.count_ticks() >= 2 and len(late) >= STARVED_SHARE * len(responses)


def select_late(delays: Delays) -> Delays:
    """Return the late responses."""
    return delays[delays.delay_s >= LATE_RESPONSE_S]
