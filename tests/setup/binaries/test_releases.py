from pathlib import Path

import pytest

from raftmon.setup.binaries import releases, servers
from raftmon.setup.binaries.releases import GoModule, Maven, Releases, ordered
from raftmon.setup.binaries.servers import resolve
from raftmon.setup.binaries.unpack import Origin
from raftmon.setup.errors import InputError, RaftmonError


class Registry:
    """Stands in for a registry with some releases; counts what is made."""

    def __init__(self, *versions, error=None):
        self.listed, self.error, self.made = list(versions), error, []

    def versions(self, tools):
        if self.error:
            raise self.error
        return self.listed

    def fetch(self, version, folder, tools):
        self.made.append(version)
        (folder / "etcd").write_text("#!/bin/sh\necho something else\n")
        return Origin(f"a registry's {version}")


@pytest.fixture
def registry(monkeypatch, tmp_path):
    monkeypatch.setenv("RAFTMON_CACHE", str(tmp_path))
    found = Registry("3.6.2", "3.6.10", "3.7.0-rc.1", "3.7.0", "3.6.9")
    row = Releases("etcd", "3.5.0", found, "etcd", 1, "for a test", "seconds")
    monkeypatch.setattr(servers, "RELEASES", (row,))
    return found


def test_releases_are_ordered_by_their_numbers_and_candidates_come_before():
    assert ordered(["3.10.0", "3.9.1", "3.9.1-rc.10", "3.9.1-rc.9", "3.9.1-alpha.1"]) == [
        "3.9.1-alpha.1",
        "3.9.1-rc.9",
        "3.9.1-rc.10",
        "3.9.1",
        "3.10.0",
    ]


def test_any_release_is_made_once_by_its_name_whatever_the_binary_says(registry):
    assert resolve("etcd@3.7.0").version == "3.7.0"
    assert resolve("etcd@3.7.0") == resolve("etcd@3.7.0")
    assert registry.made == ["3.7.0"]


def test_a_line_is_its_newest_release_and_no_candidate(registry):
    assert resolve("etcd@3.6").spec == "etcd@3.6.10"
    assert resolve("etcd@3.7").spec == "etcd@3.7.0"
    assert resolve("etcd@3.7.0-rc.1").spec == "etcd@3.7.0-rc.1"
    assert resolve("etcd@latest").spec == "etcd@3.7.0"


def test_a_line_without_releases_names_those_there_are(registry):
    with pytest.raises(InputError, match=r"etcd has no release 3\.9: there are 3\.6, 3\.7"):
        resolve("etcd@3.9")


def test_without_the_registry_the_newest_that_is_installed_is_taken(registry, capsys):
    for version in ("3.6.9", "3.6.10"):
        resolve(f"etcd@{version}")
    registry.error = RaftmonError("no network")
    assert resolve("etcd@3.6").spec == "etcd@3.6.10"
    assert "using 3.6.10, which is installed" in capsys.readouterr().err
    with pytest.raises(RaftmonError, match="no network"):
        resolve("etcd@3.7")


def test_rows_of_their_own_come_before_releases(registry):
    assert servers._recipes("etcd@3.4.23")[0] in servers.RECIPES
    assert servers._recipes("etcd@3.6.9")[0] not in servers.RECIPES


def test_installed_releases_are_listed(registry):
    resolve("etcd@3.6.9")
    assert ("etcd@3.6.9", True) in [(recipe.spec, binary is not None) for recipe, binary in servers.available()]


@pytest.mark.parametrize(
    "spec", ["etcd@soon", "etcd@3.6/..", "etcd@", "etcd@3..6", "etcd@3.4.1", "etcd@2.3", "redisson@3.6.1"]
)
def test_what_is_no_version_is_refused_with_what_there_is(registry, spec):
    with pytest.raises(InputError):
        resolve(spec)


def test_the_programs_of_a_go_module_are_built_for_one_version(monkeypatch, tmp_path):
    ran = []

    class FakeGo:
        def __init__(self, tools):
            assert tools == tmp_path / "tools"

        def __call__(self, what, folder, *words):
            ran.append(words)
            return "example.org/m v1.0.0 v1.1.0\n"

        def build(self, name, package, folder, flags, program):
            ran.append((name, str(program), package))

    monkeypatch.setattr(releases, "Go", FakeGo)
    module = GoModule("example.org/m", {"serve": "example.org/m/serve", "ctl": "example.org/m/ctl"})
    assert module.versions(tmp_path / "tools") == ["1.0.0", "1.1.0"]
    ran.clear()
    module.fetch("1.1.0", Path(tmp_path), tmp_path / "tools")
    assert ran[1] == ("get", "example.org/m/serve@v1.1.0", "example.org/m/ctl@v1.1.0")
    assert [words[-2:] for words in ran[2:]] == [
        (str(tmp_path / "serve"), "example.org/m/serve"),
        (str(tmp_path / "ctl"), "example.org/m/ctl"),
    ]


def test_only_releases_that_can_be_installed_are_listed(registry):
    registry.listed += ["3.4.1", "3.6.11-rc.0"]
    assert servers.releases("etcd") == ["3.6.2", "3.6.9", "3.6.10", "3.6.11-rc.0", "3.7.0-rc.1", "3.7.0"]


_MAVEN = """#!/bin/sh
echo "[DEBUG] Using local repository at {repository}"
grep -q "<artifactId>serve</artifactId><version>.99999,)</version>" pom.xml || exit 2
echo "[ERROR] No versions available for org.example:serve"
exit 1
"""


@pytest.mark.slow
def test_maven_s_releases_are_those_of_the_list_that_it_keeps(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    (tmp_path / "mvn").write_text(_MAVEN.format(repository=tmp_path))
    (tmp_path / "mvn").chmod(0o755)
    source = Maven("org.example:serve", "serve", "org.example.Serve")
    with pytest.raises(RaftmonError, match=r"cannot list .* with Maven: .* No versions"):
        source.versions(tmp_path / "tools")
    listed = tmp_path / "org" / "example" / "serve" / "maven-metadata-central.xml"
    listed.parent.mkdir(parents=True)
    listed.write_text("<metadata><latest>1.1</latest><versions><version>1.0</version><version>1.1</version></versions>")
    assert source.versions(tmp_path / "tools") == source.quick(tmp_path / "tools") == ["1.0", "1.1"]
