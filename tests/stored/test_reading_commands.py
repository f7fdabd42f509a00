"""Each command that reads a run works on the runs of every release, with each option that reads other data."""

import base64
import contextlib
import json
import re
import shlex
import shutil
import zlib
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from raftmon.driver.cli import main

ARCHIVES = sorted(Path(__file__).with_name("released").glob("*/*.tar.xz"))
ONE_PER_FORMAT = ("786a936/store", "68d00a8/runs", "caa1323/store")  # of messages.sqlite: 1, 2 with packets, and 3
COMMANDS = {
    "check": ["--verbose --explain", "--json", "--checker register --html page.html"],
    "explain": ["", "--json", "--findings", "--html page.html"],
    "timeline": ["--verbose --outage-ms 100", "--logs --ops --node n1"],
    "messages": [
        "--verbose --kind MsgApp --from n1 --to n2 --term 2 --since 0 --until 1",
        "--where 'op = put and time > 0' --format csv",
        "--lost --json",
        "--follow --limit 5",
        "--around 0 --format mermaid",
        "--logs-at 1",
        "--format transcript",
        "--stats --verbose",
        "--trace k0",
        "--trace index:9",
        "--trace op:slowest-write",
        "--trace op:slowest-read --json",
    ],
    "export": ["--perfetto --csv --otlp --jaeger --zip run.zip"],
}
WITH_PACKETS = {
    "messages": ["--rule 'MsgApp drop'", "--rules rule.py"],
    "export": ["--pcapng raft.pcapng"],
}


def list_runs():
    for archive in ARCHIVES:
        name = f"{archive.parent.name}/{archive.name.removesuffix('.tar.xz')}"
        yield pytest.param(archive, id=name, marks=() if name in ONE_PER_FORMAT else pytest.mark.extended)


def read_page(path):
    """Return the text of a page, with its compressed parts."""
    texts = [path.read_text()]
    for packed in re.findall(r"[A-Za-z0-9+/]{200,}={0,2}", texts[0]):
        with contextlib.suppress(ValueError, zlib.error):
            texts.append(zlib.decompress(base64.b64decode(packed), 32 + zlib.MAX_WBITS).decode())
    return "\n".join(texts)


def add_node_log(run):
    """Give n1 a line that lies within the run, because the kept samples have no logs."""
    moment = datetime.fromisoformat(run.name) + timedelta(seconds=2)
    (run / "nodes/n1").mkdir(parents=True, exist_ok=True)
    (run / "nodes/n1/stdout.log").write_text(json.dumps({"level": "warn", "ts": moment.isoformat(), "msg": "slow"}))


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("archive", list(list_runs()))
def test_a_released_run_can_be_read(archive, command, tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(archive, "store")
    (run,) = Path("store").glob("etcd-kill/2*")
    add_node_log(run)
    Path("rule.py").write_text("from raftmon.rules import drop\n\ndef message(view):\n    return drop()\n")
    more = WITH_PACKETS.get(command, []) if (run / "packets.pcapng").exists() else []

    for options in COMMANDS[command] + more:
        status = main([command, str(run), *shlex.split(options)])
        output = "".join(capsys.readouterr())
        assert status == 0, f"{options}: {output}"
        if "--html" in options:
            output += read_page(Path("page.html"))
        assert re.findall(r".{0,80}cannot be read.{0,80}", output) == [], options
        if options == "--trace op:slowest-write":
            assert re.search(r"^total +\d", output, re.MULTILINE)
