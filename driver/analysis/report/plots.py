"""Saves a run's ``plots.svg``: its latency and throughput over time, for a report or a paper."""

from __future__ import annotations

from raftmon.driver.analysis.plots.course import measure_course
from raftmon.driver.analysis.plots.figure import PlotPanel, PlottedRun, draw_figure
from raftmon.driver.analysis.report.report import describe_run
from raftmon.driver.analysis.results.client_load import select_warnings
from raftmon.driver.analysis.results.shown_operations import describe_clients
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import PLOTS
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole


def write_plots(recording: Recording) -> None:
    """Write the file into the folder of a finished run, if clients worked and their history can be read."""
    try:
        course = measure_course(recording)
    except InputError:  # the verdict reports a damaged history
        return
    if course is not None:
        results = recording.results
        run = PlottedRun(course, has_warning=bool(results.disturbed or select_warnings(results)))
        panel = PlotPanel(describe_run(recording), next(describe_clients(results), ""), [run])
        write_whole(recording.folder.path / PLOTS, draw_figure([[panel]]))
