"""A rules file: hold the proposals of one value, until the key "open" is proposed."""

from raftmon.rules import hold, release


class Gate:
    match = "MsgProp"

    def configure(self, context):
        self.value = context.options["value"]

    def message(self, view):
        if self.value in view.values:
            return hold()
        return release() if "open" in view.keys else None
