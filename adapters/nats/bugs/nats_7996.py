"""nats-server issue 7996: a stream that is scaled down and up again does not take messages on a subject that came back.

Its configuration names the subject, but no server of the cluster listens to it: publishers have no responders.
"""

from functools import partial
from typing import Any

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="a stream does not listen to a subject that it is configured with",
    seen="a message on a subject of the stream permanently gets no responders",
    needs="an update to one replica without the subject, then one to three replicas with it",
    affected=("nats@2.12.4",),
    control=("nats@2.12.7",),
    fixed_in=("2.12.7", "2.14.0"),
    fixed_source="https://github.com/nats-io/nats-server/pull/8003",
    report="https://github.com/nats-io/nats-server/issues/7996",
    newest_tried="2.12.7",
    promise="What is published on a subject of a stream flows into the stream.",
    promise_source="https://docs.nats.io/running-a-nats-service/nats_admin/jetstream_admin/streams",
)


def play(stage: Stage) -> str | None:
    """Make a stream of two subjects, update it twice, and publish on both."""
    stream = stage.native("n1").jetstream(timeout=10)
    stream.add_stream(name="S", subjects=["a", "b"], num_replicas=3)
    stream.publish("b", b"before")

    # Scale down without the subject b, then scale up with it.
    for subjects, replicas in (["a"], 1), (["a", "b"], 3):
        stream.update_stream(name="S", subjects=subjects, num_replicas=replicas)
        stage.until(partial(_is_update_applied, stream, subjects, replicas), f"the stream with {replicas} replicas")

    # The subject a shows that the stream works. With the bug, only b takes no messages.
    stage.until(lambda: stream.publish("a", b"after"), "that the subject which stayed takes a message")
    if stage.within(lambda: stream.publish("b", b"after"), 10.0) is not None:
        return None
    return "the stream S has the subject b, and takes no message on it for 10 s"


def _is_update_applied(stream: Any, subjects: list[str], replicas: int) -> bool:
    """Whether the stream has these subjects, and all its replicas are current."""
    info = stream.stream_info("S")
    others = info.cluster.replicas or []
    return (
        info.config.subjects == subjects and len(others) == replicas - 1 and all(replica.current for replica in others)
    )
