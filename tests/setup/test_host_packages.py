"""The installer calls imitations of sudo and apt, which are the only programs in its PATH beside the shell."""

import contextlib

import pytest

from raftmon.setup.host import Machine, SetupError
from raftmon.setup.host_packages import install_packages

SUDO = """
while [ "${1#-}" != "$1" ]; do
    [ "$1" = -k ] && ignores_cache=1
    [ "$1" = -v ] && exit 0
    shift
done
[ "$ignores_cache" ] && [ -e "${0%/*}/needs-password" ] && { echo "sudo: a password is required"; exit 1; }
exec "$@"
"""
APT = """
[ "$1" = update ] && [ -e "${0%/*}/dead-repository" ] && { echo "E: The repository has no Release file."; exit 100; }
[ "$1" = update ] || : > "${0%/*}/installed"
"""


class OrdinaryUser(Machine):
    def is_root(self):
        return False


@pytest.mark.parametrize(
    ("state", "has_consent", "is_installed"),
    [
        ("free", False, True),
        ("needs-password", False, False),
        ("needs-password", True, True),
        ("dead-repository", False, True),
    ],
)
def test_a_cached_password_is_no_consent_and_a_dead_repository_no_obstacle(
    tmp_path, monkeypatch, state, has_consent, is_installed
):
    for name, script in {"sudo": SUDO, "apt-get": APT, "sh": 'exec /bin/sh "$@"', "true": ""}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}")
        (tmp_path / name).chmod(0o755)
    (tmp_path / state).touch()
    monkeypatch.setenv("PATH", str(tmp_path))

    with contextlib.nullcontext() if is_installed else pytest.raises(SetupError, match="run this once"):
        install_packages(OrdinaryUser(), ["iptables"], has_consent=has_consent)
    assert (tmp_path / "installed").exists() == is_installed
