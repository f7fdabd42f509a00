"""The cluster of one incident: its members, clients and tcpdump. Use it inside a sandbox, which removes it."""

from __future__ import annotations

import contextlib
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import TypeVar

from raftmon.setup.binaries.servers import resolve
from raftmon.setup.network.namespaces import in_namespace
from raftmon.setup.util.waiting import eventually
from tests.bench.diagnosis.generated.tcpdump_fault import FILTER
from tests.bench.diagnosis.incidents.cases import Incident
from tests.bench.diagnosis.incidents.certificates import Authority
from tests.bench.diagnosis.incidents.member import Member, RequestFailed
from tests.bench.diagnosis.incidents.network import create_hosts

T = TypeVar("T")


class NoEffect(Exception):
    """The servers do not show what the case is meant to show, so its captures are discarded."""


def require(holds: bool, observation: str) -> str:
    """Return the observation. Raises NoEffect with it unless the condition holds."""
    if not holds:
        raise NoEffect(observation)
    return observation


def retry(request: Callable[[], T]) -> T:
    """Repeat a request until etcd accepts it."""
    return eventually(lambda: [request()], "that etcd accepts a request", 60.0, 0.3, not_yet=(RequestFailed,))[0]


class Lab:
    """A running cluster. The trouble strikes ``culprits``. ``witness`` is another member, the leader if possible."""

    def __init__(self, incident: Incident, folder: Path) -> None:
        self.incident = incident
        self.authority = Authority(incident.draw("RSA", (True, False)))
        self.failures: list[str] = []
        """Why clients' requests failed."""
        self.write_times_s: dict[Member, list[float]] = defaultdict(list)
        """How long each write and the read after it took, by the member that served them."""
        self.powered_off: list[Member] = []

        count = incident.nodes + (incident.role == "new")
        hosts = create_hosts(count, is_routed=incident.network == "routed", has_wires="wires" in incident.equipment)
        binary = resolve(f"etcd@{incident.version}").path
        self.members = [Member(host, folder / host.name, binary) for host in hosts]
        for member in self.members:
            self._configure(member)
        self.founders = self.members[: incident.nodes]
        for member in self.founders:
            member.flags["initial-cluster"] = self.format_cluster(self.founders)
            member.start()
        for member in self.founders:
            retry(lambda member=member: member.write("ready", member.name))

        self.leader = eventually(self.find_leader, "a leader")
        followers = [member for member in self.founders if member is not self.leader]
        self.culprits = {
            "follower": followers[-1:],
            "leader": [self.leader],
            "followers": followers,
            "all": self.members,
            "new": self.members[-1:],
        }[incident.role]
        self.member = self.culprits[-1] if incident.role != "all" else followers[-1]
        self.witness = followers[0] if incident.role == "leader" else self.leader

    def _configure(self, member: Member) -> None:
        incident = self.incident
        scheme = "https" if incident.tls else "http"
        has_names = "names" in incident.equipment
        member.flags["initial-advertise-peer-urls"] = (
            f"{scheme}://{member.name if has_names else member.host.address}:2380"
        )
        member.listen(scheme, member.host.address)
        member.flags |= dict(flag.removeprefix("--").split("=") for flag in incident.flags)
        if incident.version.startswith("3.5.") and (entries := member.flags.pop("snapshot-catchup-entries", None)):
            member.flags["experimental-snapshot-catchup-entries"] = entries

        (member.folder / "ca.crt").write_bytes(self.authority.pem)
        self.authority.issue(member.folder, member.name, member.host.address)
        if "disks" in incident.equipment:
            member.disk.open()
        if has_names:
            (member.folder / "hosts").write_text("".join(f"{m.host.address} {m.name}\n" for m in self.members))
            (member.folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
            mounts = "; ".join(f"mount --bind {member.folder / file} /etc/{file}" for file in ("hosts", "resolv.conf"))
            member.wrapper = ["unshare", "--mount", "sh", "-ec", f'{mounts}; exec "$@"', "sh"]

    @staticmethod
    def format_cluster(members: Sequence[Member]) -> str:
        """Return the value of ``--initial-cluster``."""
        return ",".join(f"{member.name}={member.peer_url}" for member in members)

    def find_leader(self) -> Member | None:
        """Return a member that claims to lead."""
        for member in self.members:
            with contextlib.suppress(RequestFailed):
                status = member.call("maintenance/status")
                if status.get("leader") == status["header"]["member_id"]:
                    return member
        return None

    def find_id(self, member: Member) -> str:
        """Return a member's ID, as the witness knows it."""
        rows = retry(lambda: self.witness.call("cluster/member/list"))["members"]
        return next(row["ID"] for row in rows if member.peer_url in row["peerURLs"])

    def repeat(self, action: Callable[[], object], pause_s: float = 0.0) -> None:
        """Repeat an action in the background until the process ends."""

        def loop() -> None:
            while True:
                action()
                time.sleep(pause_s)

        threading.Thread(target=loop, daemon=True).start()

    def start_clients(self) -> None:
        """Start the clients of all founding members."""
        for number, member in enumerate(self.founders * self.incident.clients):
            self.repeat(lambda member=member, random=Random(number): self._use(member, random))  # noqa: B008

    def _use(self, member: Member, random: Random) -> None:
        time.sleep(random.uniform(0, 2 * self.incident.pause_s))
        key = f"/registry/leases/{random.randrange(20)}"
        began_s = time.monotonic()
        try:
            member.write(key, "v" * int(self.incident.value_bytes * random.uniform(0.5, 1.5)))
            member.read(key)
        except RequestFailed as error:
            self.failures.append(str(error))
        self.write_times_s[member].append(time.monotonic() - began_s)

    def fill(self, keys: int, value_bytes: int) -> None:
        """Write that many new keys. Raises RequestFailed."""
        for number in range(keys):
            self.witness.write(f"fill{number}", "f" * value_bytes)

    @contextlib.contextmanager
    def capture(self, files: dict[Member, Path]) -> Iterator[None]:
        """Run the manual's tcpdump command on these members' hosts. Raises NoEffect if it drops packets."""
        processes = []
        for member, file in files.items():
            with in_namespace(member.name):
                argv = ["tcpdump", "-i", "any", "-Z", "root", "-B", "16384", "-w", str(file), FILTER]
                processes.append(subprocess.Popen(argv, stderr=subprocess.PIPE, text=True))
            next(line for line in processes[-1].stderr if "listening on" in line)
        yield
        for process in processes:
            process.terminate()
            summary = process.communicate()[1]
            require("\n0 packets dropped by kernel" in summary, f"tcpdump says: {summary}")
