"""A fault that counts the cluster's nodes by those that are alive when the run begins."""
from raftmon.faults import Effect


class NeedsThree:
    def __init__(self, name):
        self.name = name

    def available(self, target):
        return None if len(target.alive()) >= 3 else "it needs three nodes"

    def start(self, target, random):
        target.pause("n3")
        return Effect("paused n3", ("n3",))

    def stop(self, target):
        target.resume("n3")
