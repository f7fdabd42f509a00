"""An adapter with an option log_elections of its own, after docs/adapters.md of e1b7e21b. Run it in examples/systems."""
import runpy

from raftmon.systems import Options

example = runpy.run_path("my_system.py")


class Chatty(example["MySystem"]):
    name = "chatty"

    def __init__(self, options=None):
        super().__init__()
        given = Options(self.name, options)
        self.log_elections = given.text("log_elections", "no")
        given.done()


ADAPTER = Chatty
