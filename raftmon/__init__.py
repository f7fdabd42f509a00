"""raftmon runs a consensus cluster on one Linux host and intercepts every packet between its nodes.

The repository's top folders (``monitor/``, ``adapters/``, ``driver/``, ``setup/``) are subpackages of this package:
``raftmon.monitor`` and so on. Your own files need only these modules:

``raftmon.rules``
    packet and message rules
``raftmon.systems``
    adapters of systems under test
``raftmon.checkers``
    histories and checkers
``raftmon.testing``
    the pytest plugin's fixtures
``raftmon.codecs``
    codecs of your own for raftmon decode, messages and run
``raftmon.faults``
    faults of your own
``raftmon.topologies``
    topologies of your own
``raftmon.workloads``
    workloads of your own
``raftmon.scenario``
    scenarios for ``raftmon reproduce``
``raftmon.search``
    the API of a system of your own, for ``raftmon search``
``raftmon.campaigns``
    starts searches, and shrinks runs

``raftmon.load(run)`` gives a recorded run as pandas data frames, for notebooks.
"""

import os
from typing import Any

__all__ = ["load"]

# An editable install reaches this folder through a link (setup/build_backend.py), which tracebacks need not show.
if os.path.islink(__path__[0]):
    __path__[0] = os.path.realpath(__path__[0])


def load(run: Any = None, store: Any = "store") -> Any:
    """A recorded run: ``operations``, ``messages`` and ``events`` as data frames, ``results``, ``config``, ``verdict``.

    ``run`` is a run's folder or a part of its name, the newest of ``store`` where nothing is given. Raises InputError
    where there is none, or pandas is missing.
    """
    from raftmon.driver.analysis.exports.tables import load as load_run  # the package itself imports nothing

    return load_run(run, store)
