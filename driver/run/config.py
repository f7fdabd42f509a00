"""All that reproduces a run's plan, as one frozen value; it is the ``config.json`` of the run's folder."""

from __future__ import annotations

import dataclasses
import re
from dataclasses import dataclass
from typing import Any

from raftmon.driver.quantities import check_max_outage
from raftmon.driver.run.spec import ARRIVALS, MAX_CLIENTS, MAX_HOSTS, LoadSpec, check_rate, check_size
from raftmon.driver.storage.config import Settings
from raftmon.driver.storage.private_data import leave_out_arguments
from raftmon.driver.storage.run_folder import check_name
from raftmon.driver.workloads.base import MAX_KEYS
from raftmon.monitor.rules.script_options import parse_rule_options
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import check_start_timeout
from raftmon.setup.util.mechanisms import check_peers


@dataclass(frozen=True, slots=True)
class RunConfig(Settings):
    """The user's request, checked."""

    def __post_init__(self) -> None:
        check_size("--nodes", self.nodes)
        check_size("--clients", self.clients, MAX_CLIENTS)
        check_size("--client-hosts", self.client_hosts)
        check_size("--keys", self.keys, MAX_KEYS)

        for option, value_s, valid, advice in (
            ("--duration", self.duration_s, 1 <= self.duration_s <= 86_400, "1 s to 24 h"),
            ("--mtbf", self.mtbf_s, 0 < self.mtbf_s <= 86_400, "more than 0 s and at most 24 h"),
            ("--op-timeout", self.op_timeout_s, 0 < self.op_timeout_s <= 3600, "more than 0 s and at most 1 h"),
        ):
            if not valid:
                raise InputError(f"{option} is {value_s:g} s: give {advice}")

        self._check_programs()
        if self.client_hosts > self.clients and not self.programs:
            raise InputError(
                f"--client-hosts is {self.client_hosts} but --clients only {self.clients}: "
                "every client host needs at least one client"
            )

        parse_rule_options(self.rule_options, self.scripts)
        check_start_timeout(self.start_timeout_s)
        check_peers("--peers", self.peers)
        check_max_outage(self.max_outage_s)
        check_rate("--rate", self.rate)
        if self.arrival not in ARRIVALS:
            raise InputError(f"unknown --arrival {self.arrival!r} (available: {', '.join(ARRIVALS)})")
        if self.name is not None:
            check_name(self.name)
        check_name(self.run_name)

    def _check_programs(self) -> None:
        if not self.programs and (self.instances is not None or self.client_timeout_s is not None):
            raise InputError("--instances and --client-timeout apply to your own program: give --client COMMAND")
        if not self.programs and self.client_user is not None:
            raise InputError("--client-user applies to your own program: give --client COMMAND")
        if self.instances is not None and not 1 <= self.instances * len(self.programs) <= MAX_HOSTS:
            raise InputError(f"--instances is {self.instances}: a run has 1 to {MAX_HOSTS} instances in all")
        if self.client_timeout_s is not None and self.client_timeout_s <= 0:
            raise InputError(f"--client-timeout is {self.client_timeout_s:g} s: give more than 0 s")

    @property
    def instance_commands(self) -> list[str]:
        """The command of the user's program on c1, c2 and so on. Empty if raftmon's clients work."""
        return [command for command in self.programs for _ in range(self.instances or 1)]

    @property
    def run_name(self) -> str:
        """The name of the folder in the store that similar runs share."""
        return self.name or re.sub(r"[^\w.+@-]+", "-", f"{self.system_name}-{self.workload}", flags=re.ASCII)

    @property
    def system_name(self) -> str:
        """The system, without the folder and suffix of a ``.py`` path."""
        return self.system.rsplit("/", 1)[-1].removesuffix(".py").removesuffix(".toml")

    def adapter_options(self) -> dict[str, Any]:
        """Return the options of the adapter, without those that were not given."""
        options = dict(self.options)
        if self.server is not None:
            options["server"] = self.server
        if self.server_flags:
            options["server_flags"] = list(self.server_flags)
        return options

    def to_load(self) -> LoadSpec:
        """Return the spec of the load. Raises InputError."""
        return LoadSpec(
            workload=self.workload,
            parameters=self.workload_parameters(),
            seed=self.seed,
            clients=self.clients,
            pin=self.pin,
            fail_over=self.fail_over,
            rate=self.rate,
            arrival=self.arrival,
            op_timeout_s=self.op_timeout_s,
            duration_s=self.duration_s,
        )

    def workload_parameters(self) -> dict[str, Any]:
        """Return the parameters of the workload. Raises InputError."""
        from raftmon.driver.workloads.registry import parameters_of

        return parameters_of(self.workload, self.workload_options, keys=self.keys)

    def to_json(self) -> dict[str, Any]:
        """Return the settings as a JSON object. Programs lack their arguments, which are private."""
        return leave_out_arguments(dataclasses.asdict(self))

    @classmethod
    def from_settings(cls, settings: Settings) -> RunConfig:
        """Return the configuration of a recorded run. Raises InputError."""
        return cls(**{field.name: getattr(settings, field.name) for field in dataclasses.fields(cls)})
