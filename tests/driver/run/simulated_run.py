"""Executes the real phases of a run on a simulated cluster. Clients, faults and the verdict are fakes."""

import os
from types import SimpleNamespace

import psutil

from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.run import run, runner
from raftmon.driver.run.config import RunConfig
from raftmon.driver.storage import run_folder
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import FACTS, RESULTS, find_run

PASSED = Result(Valid.YES, "register", "valid")


class FakeFleet:
    """Replaces ``ClientFleet``. Its clients have 5 operations during the work, and 9 at the end."""

    def __init__(self, reach):
        self.raised = ""
        self.refusals = dict
        self.left_out = list
        self.began = None
        self._reach = reach

    def start(self):
        self._reach("start clients")

    def wait_connected(self, check):
        self._reach("connect clients")
        check()

    def begin(self, at_ns, duration_s):
        self.began = (at_ns, duration_s)

    def stats(self):
        return FleetStats(ok=5, raised=self.raised)

    def stop(self):
        self._reach("stop clients")

    def join(self):
        self._reach("join clients")
        return FleetStats(ok=9)

    def end_within(self, _seconds):
        return self.join()

    def close(self):
        self._reach("close clients")


class FakeFaults:
    """Replaces ``FaultWorkers``."""

    def __init__(self, reach, cluster, planned):
        self.records = [FaultRecord(fault.name) for fault in planned]
        self.begin = cluster.begin_clock
        self._reach = reach

    def end(self, timeout_s, hurry):
        self._reach(f"heal faults within {timeout_s:g} s")


class SimulatedRun:
    """Also the run's screen. ``steps`` has the phases, and the orders to clients and faults.

    ``at`` maps a step to a function that is called there. ``handed_over`` are the paths that sudo's caller would get.
    """

    def __init__(self, simulation, store, monkeypatch):
        self.steps = []
        self.at = {}
        self.messages = simulation.messages
        self.began_ns = None
        self.progress = []
        self.handed_over = []
        self.fleet = FakeFleet(self._reach)
        self.store = store
        self.free_mb = 5000

        monkeypatch.setattr(runner, "system", lambda *_: simulation.system)
        monkeypatch.setattr(run, "ClientFleet", self._make_fleet)
        monkeypatch.setattr(run, "FaultWorkers", lambda cluster, plan, *_: FakeFaults(self._reach, cluster, plan))
        monkeypatch.setattr("raftmon.driver.run.finish.conclude", self._conclude)
        monkeypatch.setattr(run_folder, "own_to_caller", lambda path, **_: self.handed_over.append(path))
        monkeypatch.setenv("RAFTMON_OUTER_PID", f"{os.getpid()} {psutil.Process().create_time()}")
        monkeypatch.setattr("shutil.disk_usage", lambda _path: SimpleNamespace(free=self.free_mb * 1e6))

    def execute(self, drive=None, *, in_memory=False, **settings):
        """Return the results of a run. ``settings`` are those of ``RunConfig``."""
        defaults = {"system": "fake", "faults": "none", "duration_s": 1.0, "clients": 1, "start_timeout_s": 20.0}
        _, results = runner.execute(RunConfig(**defaults | settings), self.store, self, drive, in_memory=in_memory)
        return results

    @property
    def folder(self):
        return find_run(None, self.store)

    def read_final_results(self):
        """Return ``results.json``, after checking that the run is over and its files are the user's."""
        assert not self.folder.is_live
        assert self.folder.path in self.handed_over
        return self.folder.read(RESULTS)

    def phase(self, text):
        self._reach(text)

    def event(self, text):
        self.messages.append(text)

    def began(self, begin_ns):
        self.began_ns = begin_ns

    def work(self, done_s, whole_s, stats):
        self.progress.append((round(done_s, 1), whole_s, stats.ok))
        if len(self.progress) == 1:
            self._reach("first progress")

    def _reach(self, step):
        self.steps.append(step)
        if step in self.at:
            self.at[step]()

    def _make_fleet(self, _spec, _load, folder, _launch):
        (folder / "history.jsonl").touch()
        return self.fleet

    def _conclude(self, folder, facts, _log, **_options):
        self._reach("judging")
        results = Results(**facts.list_facts(), valid=Valid.YES, checkers={"register": PASSED.to_row()})
        save_results(folder, results)
        (folder.path / FACTS).unlink()
        self._reach("writing the report")
        return results
