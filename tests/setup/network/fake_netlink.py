"""A netlink socket that plays prepared answers of the kernel."""

import struct


def acknowledgement(code=0, serial=0):
    return struct.pack("=IHHIIi", 20, 2, 0, serial, 0, -code)


class FakeNetlink:
    """``answers`` are messages, or errors to raise. Like an unprivileged one, it cannot force its receive buffer."""

    _SO_RCVBUFFORCE = 33

    def __init__(self, *answers):
        self.answers = list(answers)
        self.sent = []
        self.options = {}
        self.is_closed = False

    def setsockopt(self, _level, option, value):
        if option == self._SO_RCVBUFFORCE:
            raise PermissionError
        self.options[option] = value

    def setblocking(self, _blocks):
        pass

    def send(self, message):
        self.sent.append(message)

    def recv(self, _size, _flags=0):
        answer = self.answers.pop(0) if self.answers else BlockingIOError()
        if isinstance(answer, OSError):
            raise answer
        return answer

    def recv_into(self, buffer):
        answer = self.recv(len(buffer))
        buffer[: len(answer)] = answer
        return len(answer)

    def close(self):
        self.is_closed = True
