"""Changed packets leave by a raw socket where the kernel drops what is changed in the queue."""

from raftmon.setup.network.nfqueue import ResentPacket


class _Queued:
    id = 7

    def __init__(self):
        self.done = []

    def get_payload(self):
        return b"as it came"

    def set_payload(self, payload):
        self.done.append(("replaced", payload))

    def accept(self):
        self.done.append("accepted")

    def drop(self):
        self.done.append("dropped")


def test_an_unchanged_packet_stays_in_the_queues_hands():
    queued, sent = _Queued(), []
    packet = ResentPacket(queued, sent.append)
    assert (packet.id, packet.get_payload()) == (7, b"as it came")
    packet.accept()
    assert (queued.done, sent) == (["accepted"], [])


def test_a_changed_packet_is_sent_once_in_place_of_the_one_that_is_dropped():
    queued, sent = _Queued(), []
    packet = ResentPacket(queued, lambda content: sent.append((content, list(queued.done))))
    packet.set_payload(b"something else")
    packet.accept()
    assert queued.done == ["dropped"]
    assert sent == [(b"something else", ["dropped"])]  # after the queue let go of it: order is kept


def test_a_changed_packet_that_is_dropped_is_gone():
    queued, sent = _Queued(), []
    packet = ResentPacket(queued, sent.append)
    packet.set_payload(b"something else")
    packet.drop()
    assert (queued.done, sent) == (["dropped"], [])
