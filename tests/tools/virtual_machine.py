"""Boots a root folder with its own kernel, under QEMU's software emulation and without a network."""

import shlex
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple


class Emulator(NamedTuple):
    """QEMU for one architecture, with its package in Debian and the name of its serial console."""

    program: str
    package: str
    options: tuple[str, ...]
    console: str


EMULATORS = {
    "amd64": Emulator("qemu-system-x86_64", "qemu-system-x86", ("-cpu", "Nehalem"), "ttyS0"),
    "arm64": Emulator("qemu-system-aarch64", "qemu-system-arm", ("-M", "virt", "-cpu", "cortex-a72"), "ttyAMA0"),
}
_DEADLINE_S = 1800
_STATUS_PREFIX = "the script ended with status "


def create_image(root: Path, image: Path, script: str, user: str) -> None:
    """Write a disk with the files of ``root``, which runs a shell script as ``user`` after the boot."""
    init = root / "run-script"
    init.write_text(
        f"""#!/bin/sh
export PATH=/usr/sbin:/usr/bin LANG=C.UTF-8
ip link set lo up
mkdir -p /dev/shm
mount -t tmpfs tmpfs /dev/shm
{{
    runuser -u {user} -- env PATH=/usr/bin sh -exc {shlex.quote(script)} </dev/null 2>&1
    echo "{_STATUS_PREFIX}$?"
}} | cat
echo Loaded modules: $(cut -d ' ' -f 1 /proc/modules | grep -E '^(nf|xt_|x_tables|ip_?table|veth)' | sort)
echo o >/proc/sysrq-trigger
sleep 60
"""
    )
    init.chmod(0o755)
    incomplete = image.with_suffix(".new")
    incomplete.unlink(missing_ok=True)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, incomplete, "4G"], check=True)
    incomplete.rename(image)


def boot(root: Path, image: Path, emulator: Emulator, processors: int) -> None:
    """Boot the image with the kernel of ``root``, and print its console. The image stays unchanged.

    Raises CalledProcessError unless its script ends with status 0.
    """
    command = [
        *("timeout", "--foreground", str(_DEADLINE_S)),
        *(emulator.program, *emulator.options, "-accel", "tcg", "-smp", str(processors), "-m", "3G"),
        *("-nic", "none", "-display", "none", "-monitor", "none", "-serial", "stdio", "-no-reboot"),
        *("-drive", f"file={str(image).replace(',', ',,')},format=raw,if=virtio,snapshot=on"),
        *("-kernel", root / "vmlinuz", "-initrd", root / "initrd.img"),
        *("-append", f"root=/dev/vda rw console={emulator.console} quiet panic=-1 init=/run-script"),
    ]
    status = 1  # of a machine that never reaches the script's end
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, errors="replace") as machine:
        for line in machine.stdout:
            sys.stdout.write(line)
            sys.stdout.flush()
            if line.startswith(_STATUS_PREFIX):
                status = int(line.removeprefix(_STATUS_PREFIX))
    if status:
        raise subprocess.CalledProcessError(status, command)
