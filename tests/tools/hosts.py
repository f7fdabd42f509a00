"""Tries the committed raftmon on other hosts and Pythons (``make hosts``). Needs root and apt, and installs its tools.

debian-12              `make run` and docs/first-test.md in a minimal Debian, from a new clone
debian-13              the same, and `make test`
no-apt                 `make run` and the guide in a Debian 13 without apt and dpkg, as a user, in a path with a space
debian-13-kernel       as a user on Debian's own kernel, under QEMU without a network: the tests of affinities with
                       1 and with 8 processors, and `make run` and `make doctor` with 2
arm64                  `make run` and `make doctor` in the same way on arm64; only if you name it
the path of a Python   `make check` with that Python, in a new clone on this host
"""

import argparse
import contextlib
import functools
import http.server
import json
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from raftmon.setup.binaries.sources import ARCHITECTURES, PINS
from raftmon.setup.binaries.unpack import MIRROR_VARIABLE, archive, download_packages
from raftmon.setup.host_packages import PROXIES, install_packages
from raftmon.setup.install import Machine, SetupError
from tests.support.manual_pages import split_first_test
from tests.tools import virtual_machine

CHECKOUT = Path(__file__).resolve().parents[2]
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
APT_INSTALL = "apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends"
NETWORK_SETTINGS = (*PROXIES, "PIP_INDEX_URL", "GOPROXY")
GUIDE_PACKAGES = ("sid/etcd-server", "bookworm/nats-server", "trixie/nats-server")
ENDLESS_COMMANDS = ("raftmon serve", "raftmon bisect")
# The run comes first, so that it finds no module loaded. Emulation is too slow for the default rate and timeouts.
EMULATED_SCRIPT = """uname -rm; nproc; id; cd /src/raftmon; export RAFTMON_INTERPRETED=1
make run ARGS='--duration 40 --rate 5 --clients 3 --op-timeout 5s --start-timeout 5m'
make doctor"""
AFFINITY_TESTS = (
    "tests/monitor/test_cpu.py",
    "tests/adapters/etcd/editing/test_agent.py",
    "tests/driver/testing/stepping/test_quiescence.py",
    "tests/driver/testing/test_jobs.py",
    "tests/setup/process/test_limits.py",
)
ARM64_INTERPRETER = Path("/proc/sys/fs/binfmt_misc/qemu-aarch64")
ARCHITECTURE_OF = {"debian-13-kernel": "amd64", "arm64": "arm64"}


def run(*command: str | Path) -> None:
    """Run a command on this host. Raises CalledProcessError."""
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)


def run_inside(root: Path, script: str, user: str = "root") -> None:
    """Run a shell script in a root folder. Raises CalledProcessError."""
    enter = Path(__file__).with_name("enter_root.sh")
    run("sh", enter, root, "runuser", "-u", user, "--", "sh", "-exc", script)


def create_root(root: Path, suite: str, architecture: str = "") -> None:
    """Make ``root`` a new minimal Debian, with what the README asks for and with this host's way to the network."""
    architecture = architecture or ARCHITECTURES[platform.machine()]
    base = root.with_name(f"base-{suite}-{architecture}")
    if not base.exists():
        incomplete = base.with_suffix(".new")
        shutil.rmtree(incomplete, ignore_errors=True)
        run(
            "debootstrap",
            "--variant=minbase",
            f"--arch={architecture}",
            "--include=git,make,python3,ca-certificates",
            suite,
            incomplete,
            archive(),
        )
        incomplete.rename(base)

    shutil.rmtree(root, ignore_errors=True)
    run("cp", "-a", base, root)
    for path in ("/etc/hosts", "/etc/resolv.conf"):
        shutil.copy(path, root / "etc")
    shutil.copy(CERTIFICATES, root / "etc/ssl/host.crt")

    settings = {name: os.environ[name] for name in NETWORK_SETTINGS if name in os.environ}
    settings |= dict.fromkeys(("SSL_CERT_FILE", "PIP_CERT"), "/etc/ssl/host.crt")
    settings[MIRROR_VARIABLE] = archive()
    (root / "etc/environment").write_text("".join(f"{name}={shlex.quote(text)}\n" for name, text in settings.items()))

    # The root shares this host's network, so a package must not start its service.
    policy = root / "usr/sbin/policy-rc.d"
    policy.write_text("#!/bin/sh\nexit 101\n")
    policy.chmod(0o755)

    run("git", "clone", "-q", "--no-hardlinks", CHECKOUT, root / "src/raftmon")
    run_inside(root, "useradd --create-home guest")


def build_guide_script() -> str:
    """Return a script that follows docs/first-test.md, beginning in a checkout. The old NATS must show its bug."""
    lines = [". .venv/bin/activate", 'cd "$(mktemp -d)"']
    page, _ = split_first_test()
    for language, block in re.findall(r"^```(python|sh)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        if language == "python":
            lines.append(f"printf '%s\\n' {shlex.quote(block)} >> test_register.py")
        elif "nats@2.9.10" in block:
            lines.append("pytest test_register.py")
            lines.append(f"{block.strip()} | tee output; grep -q 'the history is invalid' output")
        elif block.startswith("raftmon explain"):  # its exit status is the verdict of the run
            lines.append("raftmon explain | tee output; grep -q nats-cas output")
        else:
            lines += [line for line in block.splitlines() if not line.startswith(ENDLESS_COMMANDS)]
    return "\n".join(lines)


def try_debian(root: Path, suite: str) -> None:
    create_root(root, suite)
    run_inside(root, "cd /src/raftmon; make run")
    run_inside(root, f"cd /src/raftmon; {build_guide_script()}")


def try_debian_13(root: Path) -> None:
    try_debian(root, "trixie")
    run_inside(root, "cd /src/raftmon; make test")


@contextlib.contextmanager
def serve_mirror(folder: Path) -> Iterator[str]:
    """Yield the address of a mirror on loopback with the guide's packages, which this host's apt fetches."""
    pins = json.loads(PINS.read_text())
    for key in GUIDE_PACKAGES:
        for path, digest in pins[key][ARCHITECTURES[platform.machine()]]["files"].items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            download_packages(archive(), {path: digest}, (folder / path).parent)

    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def try_without_apt(root: Path) -> None:
    create_root(root, "trixie")
    run_inside(root, f"{APT_INSTALL} python3-venv iptables")
    run_inside(root, "rm -r /usr/bin/apt* /usr/bin/dpkg* /usr/lib/apt /etc/apt /var/lib/apt /var/lib/dpkg")
    run_inside(root, "mv /src/raftmon '/src/my raftmon'; chown -R guest /src")

    with serve_mirror(root / "srv/mirror") as mirror:
        start = f"export {MIRROR_VARIABLE}={mirror} no_proxy=127.0.0.1,$no_proxy; cd '/src/my raftmon'"
        run_inside(root, f"{start}; make run", "guest")
        run_inside(root, f"{start}; {build_guide_script()}", "guest")


def try_debian_kernel(root: Path) -> None:
    """Run on a kernel whose netfilter consists of modules, none of them loaded."""
    tests = f".venv/bin/python -m pytest -q -m 'not servers' {' '.join(AFFINITY_TESTS)}"
    script = f"if [ $(nproc) = 2 ]; then {EMULATED_SCRIPT}; else cd /src/raftmon; RAFTMON_INTERPRETED=1 {tests}; fi"
    image = prepare_image(root, "amd64", script, f"make install-tests; {tests} -q --collect-only")
    for processors in (1, 8, 2):
        virtual_machine.boot(root, image, virtual_machine.EMULATORS["amd64"], processors)


def try_arm64(root: Path) -> None:
    image = prepare_image(root, "arm64", EMULATED_SCRIPT, "make install")
    virtual_machine.boot(root, image, virtual_machine.EMULATORS["arm64"], processors=2)


def prepare_image(root: Path, architecture: str, script: str, installation: str) -> Path:
    """Return a disk of Debian 13 with raftmon, which runs ``script`` after its boot. A commit's disk is kept."""
    commit = subprocess.check_output(["git", "-C", CHECKOUT, "rev-parse", "--short", "HEAD"], text=True).strip()
    image = root.with_name(f"{root.name}-{commit}.img")
    if image.exists():
        return image
    for outdated in root.parent.glob(f"{root.name}-*.img"):
        outdated.unlink()

    create_root(root, "trixie", architecture)
    run_inside(root, f"{APT_INSTALL} python3-venv iptables iproute2 linux-image-{architecture}; apt-get clean")
    run_inside(root, "chown -R guest /src")
    # The virtual machine can download nothing, and would take minutes to compile the bytecode that a run writes.
    warm_up = "RAFTMON_INTERPRETED=1 .venv/bin/raftmon run --duration 1 --rate 10 --fault none || true"
    run_inside(root, f"cd /src/raftmon; {installation}; {warm_up}; rm -rf store", "guest")
    virtual_machine.create_image(root, image, script, "guest")
    return image


def try_python(clone: Path, python: str) -> None:
    shutil.rmtree(clone, ignore_errors=True)
    run("git", "clone", "-q", CHECKOUT, clone)
    # Without MAKEFLAGS and ARGS, the arguments of `make hosts` do not reach pytest.
    run("env", "-u", "MAKEFLAGS", "-u", "ARGS", f"RAFTMON_PYTHON={python}", "make", "-C", clone, "check")


HOSTS = {
    "debian-12": functools.partial(try_debian, suite="bookworm"),
    "debian-13": try_debian_13,
    "no-apt": try_without_apt,
    "debian-13-kernel": try_debian_kernel,
    "arm64": try_arm64,
}


def install_tools(trials: list[str]) -> None:
    """Install the Debian packages that these trials need on this host. Raises SetupError."""
    package_by_command = {"debootstrap": "debootstrap"} if HOSTS.keys() & trials else {}
    for name in ARCHITECTURE_OF.keys() & trials:
        emulator = virtual_machine.EMULATORS[ARCHITECTURE_OF[name]]
        package_by_command |= {emulator.program: emulator.package, "mke2fs": "e2fsprogs"}
    if missing := [package for command, package in package_by_command.items() if not shutil.which(command)]:
        install_packages(Machine(), missing)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    usual = [name for name in HOSTS if name != "arm64"]
    parser.add_argument("trials", nargs="*", default=[*usual, sys.executable], help="default: these, and this Python")
    parser.add_argument("--folder", type=Path, default=CHECKOUT / ".cache/hosts", help="where the hosts are kept")
    arguments = parser.parse_args()
    for name in arguments.trials:
        if name not in HOSTS and not shutil.which(name):
            parser.error(f"{name} is neither a Python nor one of {', '.join(HOSTS)}")
        if name in HOSTS and os.geteuid() != 0:
            parser.error(f"{name} needs root to build its host: use `sudo make hosts`")
        if name == "debian-13-kernel" and platform.machine() != "x86_64":
            parser.error(f"{name} needs an x86-64 host: name the other trials")
        if name == "arm64" and platform.machine() != "aarch64" and not ARM64_INTERPRETER.exists():
            parser.error(f"{name} needs {ARM64_INTERPRETER} to install its packages: install qemu-user-binfmt")
    try:
        install_tools(arguments.trials)
    except SetupError as error:
        parser.exit(error.status, f"{error}\n")

    arguments.folder.mkdir(parents=True, exist_ok=True)
    outcomes = {}
    for name in arguments.trials:
        trial = HOSTS.get(name) or functools.partial(try_python, python=os.path.abspath(shutil.which(name)))
        start_s = time.monotonic()
        try:
            trial(arguments.folder.resolve() / Path(name).name)
            outcomes[name] = "passed"
        except subprocess.CalledProcessError:
            outcomes[name] = "FAILED"
        print(f"== {name} {outcomes[name]} after {time.monotonic() - start_s:.0f} s", flush=True)

    print(", ".join(f"{name} {outcome}" for name, outcome in outcomes.items()))
    return int("FAILED" in outcomes.values())


if __name__ == "__main__":
    sys.exit(main())
