"""List the server binaries, or install some into the project's cache. Packages are only unpacked: nothing is installed
on the machine itself and no service is started. `releases` asks the registry which releases of a system exist. A run
installs its --server automatically.

raftmon servers
raftmon servers install etcd@3.7.4 nats@2.15
raftmon servers releases etcd
"""

from __future__ import annotations

import argparse
import json

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.cli.pager import paged
from raftmon.setup.binaries import servers
from raftmon.setup.binaries.releases import RELEASES
from raftmon.setup.errors import InputError


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add(
        "action", "what to do (default list)", nargs="?", choices=("list", "install", "releases"), default="list"
    )
    options.add("spec", "which to install: etcd, etcd@3.5.1, etcd@3.7 (the newest 3.7), …", nargs="*")
    options.add("--again", "reinstall servers that are already installed")
    options.share("json")
    options.intermixed = True


def main(arguments: argparse.Namespace) -> int:
    """Install servers, or list servers or releases. Raises InputError for an unknown one."""
    if arguments.action == "install":
        if not arguments.spec:
            raise InputError("install what? Name at least one, such as etcd@3.5.1")
        for spec in arguments.spec:
            binary = servers.install(spec, again=arguments.again)
            if not arguments.json:
                print(f"{binary.spec} is in {binary.path}")
        if not arguments.json:
            return 0
    elif arguments.action == "releases":
        if not arguments.spec:
            raise InputError("releases of what? Name at least one system, such as etcd")
        releases = {system: servers.releases(system) for system in arguments.spec}
        if arguments.json:
            print(json.dumps(releases, indent=1))
        else:
            print("\n\n".join(_format_releases(system, versions) for system, versions in releases.items()))
        return 0
    elif arguments.spec:
        raise InputError(f"list takes no {arguments.spec[0]!r}: did you mean `raftmon servers install`?")
    _print_servers(arguments.json)
    return 0


def _format_releases(system: str, versions: list[str]) -> str:
    """List a system's releases in two groups: prebuilt ones, and those that have to be built from source."""
    row = next(row for row in RELEASES if row.system == system)
    prebuilt = servers.quick_releases(system)
    built = [version for version in versions if version not in prebuilt]
    lines = [f"{system}, in seconds: {', '.join(prebuilt)}"] if prebuilt else []
    if built:
        lines.append(f"{system}, built in {row.cost}: {', '.join(built)}")
        lines.append(
            f"A registry may list fewer releases than it has: {system}@VERSION takes any from {row.oldest} on."
        )
    return "\n".join(lines)


@paged()
def _print_servers(as_json: bool) -> None:
    """Print the known servers and where they are installed, and then the systems of which any release can be had."""
    listed = servers.available()
    if as_json:
        rows = []
        for recipe, binary in listed:
            tools = {name: str(path) for name, path in binary.tools.items()} if binary else {}
            installation = {
                "installed": binary is not None,
                "path": str(binary.path) if binary else None,
                "tools": tools,
            }
            rows.append({"spec": recipe.spec, **installation, "about": recipe.about})
        print_json(rows)
        return

    width = max(len(recipe.spec) for recipe, _ in listed)
    for recipe, binary in listed:
        missing = f"not installed ({recipe.size_mb} MB): raftmon servers install {recipe.spec}"
        print(f"{recipe.spec:<{width}}  {recipe.about}\n{'':<{width}}  {binary.path if binary else missing}")

    print("\nAny release by name, built on first use (with its build time):")
    width = max(len(row.system) for row in RELEASES) + len("@VERSION")
    for row in RELEASES:
        print(f"{row.system + '@VERSION':<{width}}  {row.about}; {row.cost}, {row.size_mb} MB")
