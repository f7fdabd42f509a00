"""A fault of the user's own, of which raftmon cannot know that it is harmless."""


class OwnFault:
    def __init__(self, name):
        self.name = name

    def available(self, _target):
        return None

    def start(self, _target, _random):
        return "did nothing"

    def stop(self, _target):
        pass
