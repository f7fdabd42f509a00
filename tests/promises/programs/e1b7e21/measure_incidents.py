"""Prints the causes and the failovers of a run's incidents. Usage: measure_incidents.py RUN"""
import json
import subprocess
import sys
from pathlib import Path

raftmon = Path(sys.executable).with_name("raftmon")
found = json.loads(subprocess.check_output([raftmon, "explain", sys.argv[1], "--findings", "--json"]))
for incident in found["incidents"]:
    if incident["node"] is None:
        failovers = [phase["ms"] for phase in incident["phases"] if phase["kind"] == "failover"]
        print(json.dumps({"causes": incident["causes"], "failovers": failovers}))
