"""The programs of etcd's known bugs show them on a version that has them, and their controls do not.

    pytest tests/tools/known_programs.py

Not part of ``make test``, which plays two of them: all take two minutes.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmon.driver.search.api.causes import known_faults
from tests.adapters.request_programs import played

pytestmark = [pytest.mark.net, pytest.mark.servers]

ON = {"etcd-19179": "etcd@3.5.16", **dict.fromkeys(["etcd-22209", "etcd-22376", "etcd-22445"], "etcd@3.7.4")}
"""Where they are shown, unless on 3.5.1."""


@pytest.mark.parametrize("fault", list(known_faults("etcd")), ids=lambda fault: fault.name)
def test_it_is_shown(tmp_path: Path, fault) -> None:
    """Races get ten attempts."""
    server = ON.get(fault.name, "etcd@3.5.1")
    for number in range(10):
        result = played(tmp_path / str(number), "etcd", server, **fault.program.to_json())
        if any(one.kind.may_share_cause(fault.kind) for one in result.failures):
            break
    else:
        pytest.fail("\n".join(result.trace))
    assert fault.control is not None
    control = played(tmp_path / "control", "etcd", server, **fault.control.to_json())
    assert not [one for one in control.failures if one.kind.may_share_cause(fault.kind)]
