"""Go, Java and Maven for building servers: the machine's, or else those in the cache. Nothing is installed."""

from __future__ import annotations

import functools
import hashlib
import os
import re
import shutil
import struct
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from raftmon.setup.binaries.sources import DebianPackages, fill_from_first
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.commands import last_words, run_with_progress, step, try_command
from raftmon.setup.util.cache import ensure_entry
from raftmon.setup.util.notices import announce
from raftmon.setup.util.temporary_folder import temporary_folder

_OLDEST_JAVA = 17
_GO = DebianPackages("trixie", ("golang-1.24-go", "golang-1.24-src"))
_JAVA = DebianPackages("bookworm", ("openjdk-17-jre-headless",))
_MAVEN = DebianPackages("bookworm", ("maven",), "java")
TOOLCHAINS = (_GO, _JAVA, _MAVEN)
_TOO_OLD = re.compile(r"requires go >= ?[\d.]+|unknown directive: toolchain|invalid go version")

_MODULE_SPECIFIC_FLAG = re.compile(r"--?(?:mod|modfile|overlay)=")
"""Flags for the user's own module, which do not apply to a release."""

_REPOSITORY = re.compile(r"Using local repository at (.+)")
_VERSION_ELEMENT = re.compile(r"<version>([^<]+)</version>")

_JKS_MAGIC = 0xFEEDFEED
_JKS_VERSION = 2
_JKS_TRUSTED_CERTIFICATE = 2
_JKS_CHECKSUM_PREFIX = "changeit".encode("utf-16-be") + b"Mighty Aphrodite"
"""Java's default password, and the fixed salt of the format."""

_POM = """\
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>raftmon</groupId><artifactId>servers</artifactId><version>1</version>
  <dependencies>
    {dependencies}
  </dependencies>
</project>
"""


def _unpack(name: str, packages: DebianPackages, folder: Path) -> None:
    """Unpack a toolchain into its new ``folder`` in the folder of toolchains. Raises RaftmonError."""
    announce(f"fetching {name} into the cache, as this machine has none that is new enough")
    state = folder.parents[1] / "apt"
    fill_from_first(name, folder, [functools.partial(fetch, folder, state) for fetch in packages.list_sources()])


class Go:
    """The go command with separate caches: the machine's, or Debian's if that is missing or too old for the source.

    The user's settings (GOPROXY, GOPRIVATE, …) apply. ``folder`` has the fetched toolchain, modules and build cache, so
    that a second release takes a third of the time.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        on_path = shutil.which("go")
        self._go: Path | None = Path(on_path) if on_path else None
        self._settings: dict[str, str] = {}

    def __call__(self, what: str, folder: Path, *words: str) -> str:
        """Run ``go WORDS`` in ``folder``, and return its output. Raises RaftmonError ("cannot WHAT: …") if it fails."""
        with temporary_folder("raftmon-go-") as temporary:  # a compiler that is killed removes nothing
            return self._run(what, folder, words, self._environment() | {"GOTMPDIR": str(temporary)})

    def _run(self, what: str, folder: Path, words: Sequence[str], environment: Mapping[str, str]) -> str:
        """Run go, and return its output. If the machine's is missing or too old, Debian's is used from then on."""
        if self._go is not None:
            process = try_command([self._go, *words], what, folder, environment)
            if process.returncode == 0:
                return process.stdout
            if not _TOO_OLD.search(process.stderr):
                raise RaftmonError(f"cannot {what}: {last_words(process)}")

        self._go = self._fetch_toolchain()
        self._settings = {"GOTOOLCHAIN": "auto"}  # Go fetches its own newer release if a module needs one
        return step([self._go, *words], what, folder, {**environment, **self._settings})

    def build(self, name: str, package: str, folder: Path, flags: Sequence[str], program: Path) -> None:
        """Build a package that was already fetched, and print the progress. Raises RaftmonError."""
        dependencies = self(f"list what {name} is built from", folder, "list", "-deps", *flags, package)  # go list
        package_count = len(dependencies.splitlines())
        announce(f"building {name}, some minutes; up to {package_count:,} packages")

        def say(lines: int, took_s: float) -> None:
            announce(f"building {name}: {lines:,} of up to {package_count:,} packages after {took_s:.0f} s")

        # With -v, Go prints one line per compiled package. Debug information would only cost time.
        command = [str(self._go), "build", "-v", "-gcflags=all=-dwarf=false", *flags, "-o", str(program), package]
        with temporary_folder("raftmon-go-") as temporary:
            run_with_progress(command, f"build {name}", folder, self._environment() | {"GOTMPDIR": str(temporary)}, say)

    def _fetch_toolchain(self) -> Path:
        return ensure_entry(
            self._folder, "go", "usr/lib/go-1.24/bin/go", functools.partial(_unpack, "a Go compiler", _GO)
        )

    def _environment(self) -> dict[str, str]:
        """Return the user's environment with raftmon's own Go caches, and without settings for the user's project."""
        kept = {name: value for name, value in os.environ.items() if name not in ("GOROOT", "GOBIN", "GO111MODULE")}
        flags = [flag for flag in os.environ.get("GOFLAGS", "").split() if not _MODULE_SPECIFIC_FLAG.match(flag)]
        return kept | {
            "GOPATH": str(self._folder / "go-path"),
            "GOMODCACHE": str(self._folder / "go-modules"),
            "GOCACHE": str(self._folder / "go-compiled"),
            "GOFLAGS": " ".join([*flags, "-modcacherw"]),
            "GOWORK": "off",
            "GOGC": os.environ.get("GOGC", "200"),  # the compiler collects garbage half as often
            "CGO_ENABLED": "0",
            **self._settings,
        }


def java(folder: Path) -> Path:
    """Return the path of Java 17 or newer: the machine's, or else Debian's in ``folder``. Raises RaftmonError."""
    on_path = shutil.which("java")
    if on_path is not None:
        output = try_command([on_path, "-version"], "ask java for its version", Path("/")).stderr
        version = re.search(r'version "(\d+)', output)
        if version is not None and int(version[1]) >= _OLDEST_JAVA:
            return Path(on_path).resolve()

    return ensure_entry(folder, "openjdk", "home/bin/java", _unpack_java)


def _unpack_java(folder: Path) -> None:
    """Unpack Debian's Java, give it the host's certificate authorities as its maintainer script would, and try it."""
    _unpack("a Java runtime", _JAVA, folder)
    home = next(folder.glob("usr/lib/jvm/java-17-openjdk-*"))
    (folder / "home").symlink_to(home.relative_to(folder))

    trust_store = home / "lib/security/cacerts"
    trust_store.unlink(missing_ok=True)
    trust_store.write_bytes(encode_trust_store(read_host_certificates()))

    step([home / "bin/java", "-version"], "start Debian's Java (install Java 17 or newer instead)", folder)
    # Without this archive, Java starts more slowly.
    try_command([home / "bin/java", "-Xshare:dump"], "archive Java's own classes", folder)


def read_host_certificates() -> list[bytes]:
    """Return the authorities that Python trusts, in DER. ``SSL_CERT_FILE`` names others."""
    import ssl  # slow to import, and rarely needed

    return ssl.create_default_context().get_ca_certs(binary_form=True)


def encode_trust_store(certificates: Sequence[bytes]) -> bytes:
    """Return a key store in the format JKS. Java's keytool would need one start per certificate."""
    store = struct.pack(">III", _JKS_MAGIC, _JKS_VERSION, len(certificates))
    for number, certificate in enumerate(certificates):
        store += struct.pack(">I", _JKS_TRUSTED_CERTIFICATE)
        store += _encode_text(f"host-{number}")
        store += struct.pack(">Q", 0)  # the time of creation
        store += _encode_text("X.509")
        store += struct.pack(">I", len(certificate)) + certificate
    return store + hashlib.sha1(_JKS_CHECKSUM_PREFIX + store, usedforsecurity=False).digest()


def _encode_text(text: str) -> bytes:
    return struct.pack(">H", len(text)) + text.encode("ascii")


def _maven(folder: Path, what: str, artifacts: Sequence[str], *words: str) -> subprocess.CompletedProcess[str]:
    """Run Maven with ``words`` on a project that depends on ``group:artifact:version`` of each.

    By the machine's Maven, which knows the user's settings, else by Debian's in ``folder``. Raises RaftmonError that
    says ``what`` could not be done if there is no Maven.
    """
    command = shutil.which("mvn")
    runtime = java(folder)
    if command is None:
        fill = functools.partial(_unpack, "Maven", _MAVEN)
        command = str(ensure_entry(folder, "maven", "usr/share/maven/bin/mvn", fill))

    rows = [artifact.split(":") for artifact in artifacts]
    dependencies = "\n    ".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version></dependency>"
        for group, name, version in rows
    )
    with temporary_folder(".build-", folder) as project:
        (project / "pom.xml").write_text(_POM.format(dependencies=dependencies))
        environment = {**os.environ, "JAVA_HOME": str(runtime.parents[1])}
        return try_command([command, "-B", "-Dstyle.color=never", *words], what, project, environment)


def maven_jars(folder: Path, artifacts: Sequence[str], into: Path) -> None:
    """Fetch artifacts (``group:artifact:version``) with their dependencies into ``into``. Raises RaftmonError."""
    into.mkdir(parents=True, exist_ok=True)
    words = ("-q", "dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={into.resolve()}")
    process = _maven(folder, f"fetch {artifacts[0]}", artifacts, *words)
    if process.returncode != 0 or not any(into.glob("*.jar")):
        raise RaftmonError(f"cannot fetch {artifacts[0]} with Maven: {last_words(process)}")


@functools.cache
def maven_versions(folder: Path, artifact: str) -> tuple[str, ...]:
    """Return the versions of ``group:artifact`` that Maven's repositories list. Raises RaftmonError if none answers.

    Maven has no command that lists them. It stores the list when it looks for a version that cannot exist.
    """
    what = f"list the releases of {artifact}"
    output = _maven(folder, what, [f"{artifact}:[99999,)"], "-X", "dependency:resolve").stdout
    # The debug output (-X) names the local repository, in which the list is stored.
    repository = _REPOSITORY.search(output)
    group, _, name = artifact.partition(":")
    metadata_files = Path(repository[1], *group.split("."), name).glob("maven-metadata-*.xml") if repository else ()

    versions = dict.fromkeys(
        version for path in metadata_files for version in _VERSION_ELEMENT.findall(path.read_text())
    )
    if not versions:
        reason = next((line for line in output.splitlines() if line.startswith("[ERROR]")), "it printed no reason")
        raise RaftmonError(f"cannot {what} with Maven: {reason}")
    return tuple(versions)
