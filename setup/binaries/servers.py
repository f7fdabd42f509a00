"""Server binaries of the systems under test. They are unpacked into a cache, never installed or started as a service.

A specification is ``etcd`` (the default version), ``etcd@3.5.1``, or ``/path/to/etcd``. Each version has its own
folder. The folder is filled under a temporary name, checked, stamped and then renamed, so an incomplete installation is
never used.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import os
import platform
import re
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from raftmon.setup.binaries.recipes import NEWEST, RECIPES, Recipe
from raftmon.setup.binaries.releases import RELEASES, Releases, ordered, toolchains_of
from raftmon.setup.binaries.sources import Fetch, fill_from_first
from raftmon.setup.errors import InputError, RaftmonError, suggestion
from raftmon.setup.plugins.names import LATEST, in_line, plain_spec
from raftmon.setup.process import sandbox
from raftmon.setup.process.commands import step, try_command
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.cache import (
    cache_home,
    ensure_entry,
    file_lock,
    make_room,
    mark_used,
    most_bytes,
    readable_homes,
)
from raftmon.setup.util.notices import announce


class ServerMissing(RaftmonError):
    """The server ``spec`` is not in the cache, and cannot be fetched because a sandbox has no network."""

    def __init__(self, spec: str) -> None:
        super().__init__(f"{spec} is not installed, and nothing can be fetched inside a sandbox: install it first")
        self.spec = spec


MISSING_LOG_VARIABLE = "RAFTMON_MISSING_SERVERS"
"""If it is set, nothing is installed. The name of each missing server is appended to the file that it names."""
_STAMP = "raftmon-server.json"
_PROBED_HOST_FILE = "raftmon-started-on"
_LONGEST_VERSION_ANSWER_S = 60.0
_VERSION = re.compile(r"\b[vV]?(\d+\.\d+\.\d+)\b")


@dataclass(frozen=True, slots=True)
class ServerBinary:
    """A server binary, with its system, version, path and tools."""

    system: str
    version: str
    path: Path
    tools: dict[str, Path] = field(default_factory=dict)
    origin: str = "given by path"

    @property
    def spec(self) -> str:
        """The specification, such as ``etcd@3.4.23``."""
        return f"{self.system}@{self.version}"


def cache_folder() -> Path:
    """Return the folder of the server binaries."""
    return cache_home() / "servers"


def _apt_state_folder() -> Path:
    """Where the lists of apt's private suites are kept, beside the servers."""
    return cache_home() / "apt"


def spec_of(path: str) -> str:
    """Return ``nats@2.9.10`` for a binary's path in a cache, even another machine's, and other paths unchanged."""
    systems = {recipe.system for recipe in RECIPES} | {release.system for release in RELEASES}
    return next((part for part in Path(path).parts if "@" in part and part.partition("@")[0] in systems), path)


def _readable_folders() -> list[Path]:
    return [home / "servers" for home in readable_homes()]


def available() -> list[tuple[Recipe, ServerBinary | None]]:
    """Return all recipes with their binary (None if not installed), then all other installed releases."""
    servers = [(recipe, _installed(recipe)) for recipe in RECIPES]
    known = {recipe.spec for recipe in RECIPES}
    for release in RELEASES:
        for version in _cached_versions(release):
            recipe = release.recipe(version)
            if recipe.spec not in known and (binary := _installed(recipe)) is not None:
                servers.append((recipe, binary))
    return servers


def _cached_versions(release: Releases) -> list[str]:
    """The releases whose folders are in the caches, oldest first."""
    folders = {path.name for cache in _readable_folders() for path in cache.glob(f"{release.system}@*")}
    return ordered([name.partition("@")[2] for name in folders if release.has(name.partition("@")[2])])


def _find_releases(system: str) -> Releases:
    catalog = next((row for row in RELEASES if row.system == system), None)
    if catalog is None:
        known = ", ".join(row.system for row in RELEASES)
        raise InputError(f"the releases of {system!r} cannot be listed: only those of {known}")
    return catalog


def releases(system: str) -> list[str]:
    """Return all releases that a system's registry lists, oldest first.

    Raises InputError if the system's releases cannot be listed, RaftmonError if the registry does not respond.
    """
    catalog = _find_releases(system)
    return ordered([*filter(catalog.has, catalog.source.versions(toolchains_of(_apt_state_folder())))])


def own_versions(system: str) -> list[str]:
    """Return the versions of a system that raftmon names itself, the default first."""
    return _with_recipes(system) or [version for row in RELEASES if row.system == system for version in row.named]


def _with_recipes(system: str) -> list[str]:
    return [recipe.version for recipe in RECIPES if recipe.system == system and recipe.version != NEWEST]


def quick_releases(system: str) -> list[str]:
    """As ``releases``, but only what is installed or can be fetched in seconds."""
    catalog = _find_releases(system)
    fetched = filter(catalog.has, catalog.source.quick(toolchains_of(_apt_state_folder())))
    packaged = {recipe.version for recipe in RECIPES if recipe.system == system and recipe.fetch} - {NEWEST}
    return ordered([*{*packaged, *_cached_versions(catalog), *fetched}])


def resolve(spec: str) -> ServerBinary:
    """Return the binary for a specification. It is installed first if it is missing, which needs the network.

    ``etcd`` alone is the default release on every host, and no other release replaces it. Raises InputError for an
    unknown name or an unusable path, RaftmonError if the installation fails.
    """
    if "/" in spec:
        return _by_path(Path(spec).expanduser())

    recipe, *other_releases = _recipes(spec)
    if (binary := _installed(recipe)) is not None:
        mark_used(cache_folder() / recipe.spec / _STAMP)
        return binary

    _refuse_if_logging(recipe)
    if sandbox.inside():
        raise ServerMissing(recipe.spec)
    try:
        return install(recipe.spec)
    except InputError:
        raise
    except RaftmonError as error:
        choices = [f"{other.spec}, which is installed," for other in other_releases if _installed(other)]
        raise RaftmonError(f"{error}; give --server {' or '.join([*choices[:1], 'the path of a binary'])}") from error


def _refuse_if_logging(recipe: Recipe) -> None:
    """Record a missing server and raise RaftmonError, if the environment asks for that instead of an installation."""
    if log := os.environ.get(MISSING_LOG_VARIABLE):
        with contextlib.suppress(OSError), open(log, "a") as file:
            print(recipe.spec, file=file)
        raise RaftmonError(f"{recipe.spec} is not installed, and {MISSING_LOG_VARIABLE} forbids fetching it")


def install(spec: str, *, again: bool = False) -> ServerBinary:
    """Fetch, check and unpack one version, unless it is installed. ``again`` installs it in any case.

    Raises InputError for an unknown name or an unwritable cache, RaftmonError if the installation fails.
    """
    recipe = _recipes(spec)[0]
    cache = cache_folder()

    def is_installed() -> bool:
        return not again and _installed(recipe) is not None

    def fill(folder: Path) -> None:
        """Fill the folder from the first source that works: Debian's packages, or a build from source code."""
        try:
            _check_room(recipe, cache)
            attempts = [
                functools.partial(_fill, variant, fetch, folder)
                for variant in _list_variants(recipe)
                for fetch in variant.list_sources()
            ]
            fill_from_first(recipe.spec, folder, attempts)
            _link_usual_paths(recipe, folder)
        except OSError as error:
            raise RaftmonError(f"cannot write {recipe.spec} into {cache}: {error}") from error

    if not is_installed():  # checked before the lock is taken, which a read-only cache would refuse
        _refuse_if_logging(recipe)
        try:
            ensure_entry(cache, recipe.spec, recipe.binary, fill, is_installed)
        except OSError as error:
            raise InputError(
                f"cannot write the server cache {cache}: {error.strerror}; set RAFTMON_CACHE to a folder of yours"
            ) from error
        _evict_old_releases(cache)
        # Under sudo, the new files must belong to the user who called it.
        sandbox.own_to_caller(cache / recipe.spec)
        for parent in (cache, cache / ".locks", cache.parent):
            sandbox.own_to_caller(parent, alone=True)

    binary = _installed(recipe)
    if binary is None:
        raise RaftmonError(f"{recipe.spec} did not stay in {cache} after it was installed: does something clean it?")
    return binary


def _check_room(recipe: Recipe, cache: Path) -> None:
    """Raise RaftmonError if the server will not fit: a build would take minutes to find out."""
    free_bytes = shutil.disk_usage(cache).free
    if free_bytes < recipe.size_mb * 1e6 / 2:  # releases differ in size
        raise RaftmonError(
            f"{recipe.spec} takes about {recipe.size_mb} MB, and {free_bytes / 1e6:.0f} MB are free on the disk that "
            f"holds {cache}: make room, or set RAFTMON_CACHE to a folder on another disk"
        )


def _evict_old_releases(cache: Path) -> None:
    """Remove the least recently used releases and Go's caches if the cache is too large. Those in RECIPES stay."""
    permanent = {recipe.spec for recipe in RECIPES}
    with file_lock(cache / ".locks" / "room", "making room in the cache"):
        servers = [(path, path / _STAMP) for path in cache.glob("*@*") if path.name not in permanent]
        tools = toolchains_of(_apt_state_folder())
        make_room([*servers, *((path, path) for path in tools.glob("go-*"))], most_bytes())


def _recipes(asked: str) -> list[Recipe]:
    """Return the recipes that match ``SYSTEM[@VERSION]``, the preferred one first. Raises InputError if none does."""
    spec = plain_spec(asked)
    system, _, version = spec.partition("@")
    system_recipes = [recipe for recipe in RECIPES if recipe.system == system]
    matching = [recipe for recipe in system_recipes if version in ("", recipe.version)]
    if matching and not spec.endswith("@"):
        return matching

    # Without a fixed recipe, the release may come from the system's registry.
    catalog = next((row for row in RELEASES if row.system == system), None)
    if catalog is not None:
        if spec == system:
            return [catalog.recipe(default_version) for default_version in catalog.named]
        if version == NEWEST:  # Debian's name for the latest version
            version = LATEST
        if version == LATEST or catalog.has(version):
            exact_version = version if catalog.exact(version) else _newest(catalog, version)
            return [catalog.recipe(exact_version)]

    # The version may name a line of releases, such as 3.5.
    versions_in_line = ordered(
        [candidate.version for candidate in system_recipes if in_line(candidate.version, version)]
    )
    if not versions_in_line or spec.endswith("@"):
        raise _no_server(asked, system, system_recipes, catalog)
    return [next(recipe for recipe in system_recipes if recipe.version == versions_in_line[-1])]


def _no_server(asked: str, system: str, system_recipes: Sequence[Recipe], release: Releases | None) -> InputError:
    """Return the error for an unknown system or version, with the alternatives."""
    path = "the path of a binary with a / in it"
    if not system_recipes and release is None:
        known = sorted({row.system for row in RECIPES} | {row.system for row in RELEASES})
        return InputError(
            f"there is no server {asked!r}: {suggestion(system, known)}there are those of {', '.join(known)} "
            f"(`raftmon servers` lists them), or give {path}; "
            f"a system that raftmon does not know needs an adapter ({locate('docs/your-server.md')})"
        )

    specs = ", ".join(recipe.spec for recipe in system_recipes)
    others = f"any release from {release.oldest} on (`raftmon servers releases {system}`), " if release else ""
    return InputError(f"there is no server {asked!r}: give {specs + ', ' if specs else ''}{others}or {path}")


def _newest(release: Releases, line: str) -> str:
    """The newest release of a line, or of all, by its registry; else the newest of them that is installed."""
    try:
        return release.newest(line, toolchains_of(_apt_state_folder()))
    except RaftmonError:
        cached = [version for version in _cached_versions(release) if in_line(version, line)]
        if not cached:
            raise
        announce(f"the releases of {release.system} cannot be listed: using {cached[-1]}, which is installed")
        return cached[-1]


def _list_variants(recipe: Recipe) -> list[Recipe]:
    """Return the recipe, and then the one that builds the same release from its makers' source, if there is one."""
    if recipe.exact:  # it already comes from that source
        return [recipe]
    makers = [row for row in RELEASES if row.system == recipe.system and row.has(recipe.version)]
    return [recipe, *(row.recipe(recipe.version) for row in makers)]


def _fill(recipe: Recipe, fetch: Fetch, folder: Path) -> None:
    """Fetch into ``folder``, check that the binary starts and is the right release, and stamp it last."""
    origin = fetch(folder, _apt_state_folder())
    if recipe.prepare is not None:
        recipe.prepare(folder)

    binary = folder / recipe.binary
    for relative in (recipe.binary, *recipe.tools.values()):
        if not (folder / relative).is_file():
            raise RaftmonError(f"{recipe.spec}: {origin.source} has no {relative}")
        (folder / relative).chmod(0o755)  # not every source keeps modes

    version = _probe(recipe, folder)
    stamp = {
        "spec": recipe.spec,
        "version": version,
        "origin": origin.source,
        "sha256": origin.sha256,
        "binary_sha256": hashlib.sha256(binary.read_bytes()).hexdigest(),
        "binary_bytes": binary.stat().st_size,
        "sources": _digest_sources(recipe),
    }
    (folder / _STAMP).write_text(json.dumps(stamp, indent=1))


def _link_usual_paths(recipe: Recipe, folder: Path) -> None:
    """Make built programs appear at the recipe's paths too, because a replay starts the path that its run recorded."""
    for relative in (recipe.binary, *recipe.tools.values()):
        path = folder / relative
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.symlink_to(os.path.relpath(folder / path.name, path.parent))


def _probe(recipe: Recipe, folder: Path) -> str:
    """Start the binary, and return its version. Raises RaftmonError if it fails, or is another release."""
    output = ""
    if recipe.probe is not None:
        command = [str(folder / recipe.binary), *recipe.probe]
        output = step(command, f"start {recipe.spec} on this host", longest_s=_LONGEST_VERSION_ANSWER_S)

    version = recipe.version
    if not recipe.exact:
        # A program may print its own path, which has the expected version in it.
        match = _VERSION.search(output.replace(str(folder), ""))
        version = match[1] if match else "unknown"
        # A recipe for 10.11 accepts 10.11.6, but not 10.110.0.
        is_expected = recipe.version == NEWEST or f"{version}.".startswith(f"{recipe.version}.")
        if not match or not is_expected:
            raise RaftmonError(f"the source's {recipe.system} is version {version}, not {recipe.version}")

    # Remember that it starts on this host, so that it need not be probed again.
    with contextlib.suppress(OSError):  # another user's cache
        (folder / _PROBED_HOST_FILE).write_text(_describe_host())
    return version


def _starts(recipe: Recipe, folder: Path) -> bool:
    """Whether an installed binary starts. It is tried again if the cache was moved or the host upgraded."""
    with contextlib.suppress(OSError):
        if (folder / _PROBED_HOST_FILE).read_text() == _describe_host():
            return True
    try:
        _probe(recipe, folder)
    except RaftmonError:
        return False
    return True


@functools.cache
def _describe_host() -> str:
    distribution = ""
    with contextlib.suppress(OSError):
        distribution = platform.freedesktop_os_release()["PRETTY_NAME"]
    return " ".join([distribution, platform.machine(), *platform.libc_ver()])


def _digest_sources(recipe: Recipe) -> str | None:
    """A digest of what the binary is built from, None where it is not built here."""
    if recipe.sources is None:
        return None
    digest = hashlib.sha256()
    for path in sorted(recipe.sources.iterdir()):
        digest.update(path.name.encode() + path.read_bytes())
    return digest.hexdigest()


def _installed(recipe: Recipe) -> ServerBinary | None:
    """Return the release's binary, from whichever source it came, or None."""
    return next(filter(None, map(_find_binary, reversed(_list_variants(recipe)))), None)


def _find_binary(recipe: Recipe) -> ServerBinary | None:
    """Return the recipe's binary if it is complete, was built from the present sources, and starts."""
    for cache in _readable_folders():
        folder = cache / recipe.spec
        binary = folder / recipe.binary
        try:
            stamp = json.loads((folder / _STAMP).read_text())
            if not isinstance(stamp, dict):
                continue
            is_complete = stamp["binary_bytes"] == binary.stat().st_size and os.access(binary, os.X_OK)
            is_complete = is_complete and stamp.get("sources") == _digest_sources(recipe)
        except (OSError, ValueError, KeyError):
            continue
        if is_complete and _starts(recipe, folder):
            tools = {name: folder / path for name, path in recipe.tools.items()}
            version = stamp.get("version", recipe.version)  # of a line, and of the newest, the release that came
            return ServerBinary(recipe.system, version, binary, tools, stamp.get("origin", ""))
    return None


def _by_path(path: Path) -> ServerBinary:
    """Describe a binary that the user gave by its path. Its system is guessed from the file's name."""
    if not path.is_file():
        raise InputError(f"there is no server binary {path}: check the path")
    if not os.access(path, os.X_OK):
        raise InputError(f"{path} is not executable: chmod +x it, or give another path")

    path = path.resolve()
    system_by_prefix = {name: name for name in ("etcd", "nats", "zookeeper", "ovsdb", "dqlite", "kafka")}
    system_by_prefix["raftkv"] = "hashicorp-raft"
    system = next((name for prefix, name in system_by_prefix.items() if path.name.startswith(prefix)), path.name)
    tools = {"etcdctl": path.with_name("etcdctl")} if path.with_name("etcdctl").is_file() else {}
    return ServerBinary(system, _find_version(path) or "unknown", path, tools)


def _find_version(binary: Path) -> str | None:
    """Return the version of a binary, or None.

    A server without ``--version`` is not asked, because it would start to serve, outside the sandbox. Its version is
    known only if raftmon has installed it.
    """
    without_flag = tuple(release.system for release in RELEASES if release.probe != ("--version",))
    if not binary.name.startswith(without_flag):
        return _query_version(binary)

    for folder in binary.parents:
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            return str(json.loads((folder / _STAMP).read_text())["version"])
    return None


def _query_version(binary: Path) -> str | None:
    """The version ``binary --version`` says, None if it says none or cannot be executed."""
    try:
        process = try_command([binary, "--version"], "ask for the version", longest_s=_LONGEST_VERSION_ANSWER_S)
    except RaftmonError:
        return None
    match = _VERSION.search(process.stdout + process.stderr)
    return match.group(1) if match and process.returncode == 0 else None
