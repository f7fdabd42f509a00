"""Probes of the machine, on which tests base their skips.

This module imports nothing of raftmon. A skip that asked the product would hide the product's own failure.
"""

import ctypes.util
import functools
import os
import platform
import re
import shutil
import socket
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

_NETLINK_NETFILTER = 12
_NFT_GET_GENERATION = 10 << 8 | 16  # NFNL_SUBSYS_NFTABLES, NFT_MSG_GETGEN
_NLM_F_REQUEST = 1
_NLMSG_ERROR = 2
_SO_RCVBUFFORCE = 33
_CLONE_NEWUSER = 0x10000000
_CLONE_NEWNET = 0x40000000


def _succeeds_in_namespace(statements=""):
    """Whether a process gets a network namespace of its own, and then runs these statements without an error."""
    program = f"""
import ctypes, os, pathlib, sys
unshare, uid = ctypes.CDLL(None).unshare, os.geteuid()
if unshare({_CLONE_NEWNET}):
    if unshare({_CLONE_NEWNET | _CLONE_NEWUSER}):
        sys.exit(1)
    pathlib.Path("/proc/self/setgroups").write_text("deny")
    pathlib.Path("/proc/self/uid_map").write_text(f"0 {{uid}} 1")
{statements}
"""
    return subprocess.run([sys.executable, "-S", "-c", program], capture_output=True, check=False).returncode == 0


@functools.cache
def has_namespaces():
    """Whether a process of this user can get a network namespace, with a user namespace or without.

    Under Ubuntu's restriction a user namespace can be created, but has no capabilities, not even to map its user.
    """
    return _succeeds_in_namespace()


def is_in_user_namespace():
    return Path("/proc/self/uid_map").read_text().split() != ["0", "0", "4294967295"]


def is_host_root():
    return os.geteuid() == 0 and not is_in_user_namespace()


def has_libfuse():
    return ctypes.util.find_library("fuse3") is not None


def has_program(name):
    return shutil.which(name, path=os.environ.get("PATH", "") + ":/usr/sbin:/sbin") is not None


def has_fuse():
    return os.access("/dev/fuse", os.R_OK | os.W_OK) and has_libfuse()


def has_ipv6():
    return Path("/proc/net/if_inet6").exists()


@functools.cache
def has_nftables():
    """Whether the kernel responds to a request of nftables. Without root, it does so only in the user's namespace."""
    return _succeeds_in_namespace(f"""
import socket, struct
request = struct.Struct("=IHHII4x")
kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, {_NETLINK_NETFILTER})
kernel.send(request.pack(request.size, {_NFT_GET_GENERATION}, {_NLM_F_REQUEST}, 1, 0))
_, response_type = struct.unpack_from("=IH", kernel.recv(4096))
assert response_type != {_NLMSG_ERROR}
""")


def skip_without_kernel_path():
    """Skip a test if this Linux cannot forward and log links without the queue."""
    version = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))
    if version < (5, 18) or not has_nftables():
        pytest.skip("needs Linux 5.18 with nftables")


def measure_socket_bytes(wanted):
    """Return how much of this receive buffer the caller gets. Only root may exceed ``net.core.rmem_max``."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, wanted)
        except PermissionError:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, wanted)
        return probe.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) // 2


def can_raise_priority():
    """Whether this user may lower a nice value. Root in a default container may not."""
    command = [sys.executable, "-S", "-c", "import os; os.nice(-1)"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def can_set_cpu_quota():
    """Whether this user may create a control group with a CPU quota at the usual mount points."""
    top = Path("/sys/fs/cgroup")
    if (top / "cpu" / "cpu.cfs_quota_us").exists():  # version 1
        return os.access(top / "cpu", os.W_OK)
    controllers = top / "cgroup.subtree_control"
    return controllers.exists() and "cpu" in controllers.read_text().split() and os.access(top, os.W_OK)


def can_use_compiled_modules():
    if os.environ.get("RAFTMON_INTERPRETED", "") not in ("", "0"):
        return False
    has_headers = Path(sysconfig.get_path("include"), "Python.h").exists()
    return has_headers and any(map(shutil.which, ("cc", "gcc")))


needs_compiler = pytest.mark.compiled
needs_clocks = pytest.mark.skipif(
    platform.machine() != "x86_64" or "[vdso]" not in Path("/proc/self/maps").read_text(),
    reason="needs x86-64 with a vDSO",
)


def tshark_command() -> list[str]:
    """Return the command that starts tshark as another user than root, for whom newer releases load no Lua script."""
    if os.geteuid() == 0 and has_namespaces():
        return ["unshare", "--map-user=1000", "--map-group=1000", "tshark"]
    return ["tshark"]
