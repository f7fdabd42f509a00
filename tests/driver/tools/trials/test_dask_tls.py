"""Dask's workers take tasks only from a client with their key: those of ``local:N``, and those of the guide."""

import http.client
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from raftmon.driver.tools.trials.dask_client import connect_dask
from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import until

GUIDE = Path(__file__).parents[4] / "docs" / "search.md"
pytestmark = pytest.mark.extended


def fetch_status(port):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request("GET", "/health")
        return connection.getresponse().status
    finally:
        connection.close()


def test_a_local_cluster_needs_its_own_key_and_has_no_http_routes():
    import distributed  # `make test` collects this module without Dask

    with connect_dask("local:1") as client:
        assert client.submit(abs, -1).result() == 1
        (worker,) = client.scheduler_info()["workers"].items()
        addresses = [client.scheduler.address, worker[0], worker[1]["nanny"]]
        assert all(address.startswith("tls://127.0.0.1:") for address in addresses)

        ports = [*client.run(lambda dask_worker: dask_worker.http_server.port).values()]
        ports.append(client.run_on_scheduler(lambda dask_scheduler: dask_scheduler.http_server.port))
        assert list(map(fetch_status, ports)) == [404, 404]

        with pytest.raises(OSError, match=r"(?i)certificate"):
            distributed.Client(addresses[0], security=distributed.Security.temporary(), set_as_default=False)


def test_an_address_with_tls_needs_dasks_settings():
    with connect_dask("local:1") as client, pytest.raises(InputError, match="Dask's settings of TLS"):
        connect_dask(client.scheduler.address).__enter__()


@pytest.mark.programs("openssl")
def test_the_guides_scheduler_and_worker_execute_a_sweep(tmp_path, monkeypatch):
    guide = GUIDE.read_text()
    subprocess.run(shlex.split(re.search(r"(?m)^openssl .*", guide)[0]), cwd=tmp_path, check=True, capture_output=True)
    settings = re.search(r"(?s)```yaml\n(distributed:.*?)```", guide)[1]
    (tmp_path / "dask.yaml").write_text(settings.replace("/home/me", str(tmp_path)))
    monkeypatch.setenv("DASK_CONFIG", str(tmp_path / "dask.yaml"))
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=":")
    processes = []

    def start(program, address, *more):
        line = re.search(rf"(?m)^dask {program} [^#]*", guide)[0]
        words = re.sub(r"tls://\S+", address, line).split()
        processes.append(psutil.Popen([sys.executable, "-m", *words, *more], cwd=tmp_path))

    try:
        found = tmp_path / "scheduler.json"
        on_free_ports = ("--port=0", "--dashboard-address=127.0.0.1:0", f"--scheduler-file={found}")
        start("scheduler", "tls://127.0.0.1", *on_free_ports)
        assert until(lambda: found.exists() and "}" in found.read_text(), 60)
        address = re.search(r"tls://[\d.:]+", found.read_text())[0]
        start("worker", address)
        sweep = f"sweep --systems memory --dask {address} -- --duration 1 --rate 20"
        done = subprocess.run(["raftmon", *sweep.split()], cwd=tmp_path, capture_output=True, text=True)
        assert (done.returncode, len(list(tmp_path.glob("store/memory*/2*/results.json")))) == (0, 1), (
            done.stdout + done.stderr
        )
    finally:
        for process in reversed(processes):
            process.terminate()
            process.wait(60)
