"""A host for the tests of the installer."""


class FakeMachine:
    """Answers by the first words of a command; notes what was run."""

    def __init__(self, *, commands=("gcc", "iptables-restore", "apt-get"), files=True, root=False, answers=None):
        self.commands, self.files, self.root = commands, files, root
        self.answers = answers or {}
        self.ran, self.started, self.waited = [], [], 0

    def run(self, command, *, quiet=True, environment=None):
        line = " ".join(command)
        self.ran.append(line)
        for start, answer in self.answers.items():
            if line.startswith(start):
                return answer.pop(0) if isinstance(answer, list) else answer
        return 0, "1 1 1\n"

    def start(self, command):
        self.started.append(" ".join(command))
        return lambda: None

    def wait(self, seconds):
        self.waited += seconds

    def has_file(self, path):
        return self.files

    def has_library(self, name):
        return self.files

    def has_command(self, name):
        return name in self.commands

    def is_root(self):
        return self.root
