"""On Kafka, whose followers ask for what they copy: messages of the registers' log, in the order in which they came."""

from __future__ import annotations

from typing import Any

import pytest

from raftmon.adapters.kafka.network import KafkaNetwork
from raftmon.driver.tools.search.messages.systems import SEARCHED
from tests.adapters.hashicorp.test_search import acknowledged

pytestmark = [pytest.mark.net, pytest.mark.cluster(system="kafka", **SEARCHED["kafka"].options)]


def test_a_write_is_acknowledged_message_by_message(cluster: Any) -> None:
    acknowledged(KafkaNetwork(cluster.inner), 1)
