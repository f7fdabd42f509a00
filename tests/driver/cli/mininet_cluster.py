"""Run by the system's Python with Mininet: three etcd nodes around a router or a switch, on which raftmon monitors.

    mininet_cluster.py router|switch RAFTMON_PYTHON ETCD FOLDER

Prints what ``raftmon messages`` and the counters say as one JSON object.
"""

import json
import pathlib
import subprocess
import sys
import time

from mininet.net import Mininet
from mininet.nodelib import LinuxBridge


def until(ask, what, seconds=30.0):
    end = time.monotonic() + seconds
    while not (answer := ask()):
        if time.monotonic() > end:
            raise SystemExit(f"{what} did not come true")
        time.sleep(0.1)
    return answer


def around_router(net):
    """The router, and the nodes with their addresses, each in a network of its own."""
    router = net.addHost("r0")
    hosts = [net.addHost(f"n{i}") for i in (1, 2, 3)]
    for host in hosts:
        net.addLink(host, router)
    net.build()
    for number, host in enumerate(hosts, 1):
        for node, interface, end in ((host, f"n{number}-eth0", 2), (router, f"r0-eth{number - 1}", 1)):
            node.cmd(f"ip addr flush dev {interface}; ip addr add 10.0.{number}.{end}/24 dev {interface}")
            node.cmd(f"ip link set {interface} up; ip link set lo up")
        host.cmd(f"ip route add default via 10.0.{number}.1")
    router.cmd("sysctl -w net.ipv4.ip_forward=1")
    return router, {host: f"10.0.{i}.2" for i, host in enumerate(hosts, 1)}


def around_switch(net):
    """The switch, a Linux bridge, and the nodes with their addresses, all in one network."""
    switch = net.addSwitch("s1", cls=LinuxBridge, inNamespace=True)  # its chains are nobody else's
    hosts = [net.addHost(f"n{i}", ip=f"10.0.0.{i}/24") for i in (1, 2, 3)]
    for host in hosts:
        net.addLink(host, switch)
    net.start()
    switch.cmd("ip addr add 10.0.0.254/24 dev s1")  # what rules delay is sent from here
    return switch, {host: f"10.0.0.{i}" for i, host in enumerate(hosts, 1)}


def main(middle, python, etcd, folder):
    out = pathlib.Path(folder) / "out"
    net = Mininet(controller=None)
    between, hosts = {"router": around_router, "switch": around_switch}[middle](net)
    command = [python, "-m", "raftmon.driver.cli"]
    nodes = [word for host, address in hosts.items() for word in ("--node", f"{host}={address}:2380")]
    options = ["--queue", "7", "--system", "etcd", "--install", "--record", str(out), "--store", f"{folder}/store"]
    log = (pathlib.Path(folder) / "monitor.log").open("wb")
    monitor = between.popen(
        [*command, "monitor", *options, *nodes, "--rule", "MsgApp delay 1ms", "--rule", "*->n3 delay 1ms"],
        stdout=log,
        stderr=log,
    )
    lines = pathlib.Path(log.name)
    until(lambda: b" are installed" in lines.read_bytes(), "the chains, without which the first appends pass unseen")
    peers = ",".join(f"{host}=http://{address}:2380" for host, address in hosts.items())
    servers = []
    for host, address in hosts.items():
        at = f"http://{address}"
        servers.append(
            host.popen(
                [
                    etcd,
                    "--name",
                    host.name,
                    "--data-dir",
                    f"{folder}/{host}",
                    "--initial-cluster",
                    peers,
                    "--listen-peer-urls",
                    f"{at}:2380",
                    "--initial-advertise-peer-urls",
                    f"{at}:2380",
                    "--listen-client-urls",
                    f"{at}:2379",
                    "--advertise-client-urls",
                    f"{at}:2379",
                ],
                stdout=log,
                stderr=log,
            )
        )

    def list_links():
        """Return the links with appends, once there are two: a leader can be elected before the third node is up."""
        done = subprocess.run(
            [*command, "messages", str(out), "--kind", "MsgApp", "--format", "json"], capture_output=True
        )
        appends = json.loads(done.stdout) if done.returncode == 0 else []
        links = sorted({f"{append['from']}->{append['to']}" for append in appends})
        return links if len(links) >= 2 else None

    def delayed():
        done = subprocess.run([*command, "ctl", "--run", str(out), "--json", "stats"], capture_output=True)
        stats = json.loads(done.stdout) if done.returncode == 0 else None
        return stats and stats["messages"]["sent"] and stats["delayed"] and stats

    try:
        links = until(list_links, "appends on two links in the record")
        stats = until(delayed, "delayed messages and packets")
        said = {"links": links, "failed": stats["messages"]["failed"]}
    finally:
        for process in servers:
            process.kill()
        monitor.terminate()
        monitor.wait()
        chains = between.cmd("iptables -t mangle -S")
        net.stop()
    print(json.dumps({**said, "lost": stats["inject_failed"], "chains": chains.count("RAFTMON")}))


main(*sys.argv[1:])
