"""What a user's adapter raises is told with its file and line, ends the run with status 64, and leaves its folder."""

import json

import pytest

from raftmon.driver.cli import main

ADAPTER = """
class Mine:
    name = "mine"
    nodes_needed = False

    def command(self, node, topology, folder):
        raise NotImplementedError

    def ready(self, node, topology, timeout_s):
        return True

    def connect(self, node, timeout_s):
        return Client()

{more}

class Client:
    def read(self, key):
        return None

    def write(self, key, value):
        {write}

    def cas(self, key, expected, new):
        pass

    def close(self):
        pass
"""


@pytest.fixture
def run(tmp_path, capsys):
    def done(more="", write="pass"):
        path = tmp_path / "mine.py"
        path.write_text(ADAPTER.format(more=more, write=write))
        status = main(["run", "--system", str(path), "--duration", "1", "--store", str(tmp_path / "store")])
        (folder,) = (tmp_path / "store").glob("mine-register/*")
        return status, capsys.readouterr(), folder, path

    return done


def line_of(path, text):
    return next(number for number, line in enumerate(path.read_text().splitlines(), 1) if text in line)


@pytest.mark.slow
def test_a_client_host_that_the_adapter_breaks(run):
    status, said, folder, path = run("    def use_folder(self, folder):\n        return folder.nothing")
    assert status == 64
    assert "AttributeError" in said.err
    assert f"({path}, line {line_of(path, 'folder.nothing')}, in use_folder)" in said.err
    assert "bug in raftmon" not in said.err
    assert "use_folder" in json.loads((folder / "results.json").read_text())["error"]


@pytest.mark.slow
def test_an_operation_that_raises_anything_else_is_told_while_the_run_goes_on(run):
    status, said, folder, path = run(write="return key.value")
    assert status != 64
    assert "a client raised an exception that is neither Definite nor Indefinite, in write: AttributeError" in said.out
    (event,) = [json.loads(line) for line in (folder / "events.jsonl").open() if "client raised" in line]
    assert event["said"].endswith(f"({path}, line {line_of(path, 'key.value')}, in write)")
