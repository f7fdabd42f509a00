"""The plots of a run and of a comparison: what stands where, what they cost, and that texts stay texts."""

import re
from xml.etree import ElementTree

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftmon.driver.analysis.plots.bins import OperationBins, bin_operations
from raftmon.driver.analysis.plots.course import Course, PlotMark, measure_course
from raftmon.driver.analysis.plots.figure import PlotPanel, PlottedRun, draw_figure
from raftmon.driver.analysis.plots.svg import BLUE, INK, RED
from raftmon.driver.analysis.report.plots import write_plots
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.recording import Recording
from tests.driver.analysis.report.failover import record_failover

MS = 1_000_000
BINS = OperationBins(
    start_s=0, bin_s=10, ok=[900, 0, 400], conflicts=[100, 0, 0], failed=[0, 0, 1], unknown=[0, 5, 0],
    p50_ms=[1, None, 10], p99_ms=[10, None, 100],
)  # fmt: skip
COURSE = Course(operations=BINS, faults=(PlotMark(10, 15, "halves"),), leaders=(PlotMark(20, 20, "n2, term 3"),))


def draw(*panels):
    return ElementTree.fromstring(draw_figure([panels]))


def make_panel(course, title="etcd"):
    return PlotPanel(title, "", [PlottedRun(course)])


def find_ticks(root, anchor, coordinate):
    """Return the positions of each number, from the top down and from the left on."""
    ticks = {}
    for label in root.findall(f"{{*}}text[@text-anchor='{anchor}']"):
        ticks.setdefault(label.text, []).append(float(label.get(coordinate)) - 4 * (coordinate == "y"))
    return ticks


def read_paths(root, colour, width):
    paths = root.findall(f"{{*}}path[@stroke='{colour}'][@stroke-width='{width}']")
    return [[float(number) for number in re.findall(r"[\d.]+", path.get("d"))] for path in paths]


def test_faults_elections_latencies_and_calls_lie_at_their_numbers_on_the_axes():
    root = draw(make_panel(COURSE))
    x = {number: places[0] for number, places in find_ticks(root, "middle", "x").items()}
    y = find_ticks(root, "end", "y")

    band = root.findall("{*}rect")[-1]
    assert (float(band.get("x")), float(band.get("width"))) == (x["10"], x["15"] - x["10"])
    assert float(root.find("{*}circle").get("cx")) == x["20"]
    assert {"halves", "n2, term 3"} <= set(root.itertext())

    median, answered = read_paths(root, BLUE, 1.8)
    assert median == [x["0"], y["1"][0], x["10"], x["20"], y["10"][0], x["30"]]
    assert answered == [x["0"], y["100"][1], x["10"], y["0"][0], x["20"], y["40"][0], x["30"]]
    for colour, start, stop in ((INK, "10", "20"), (RED, "20", "30")):  # even one failed call has its mark
        ((left, _, right),) = read_paths(root, colour, 6)
        assert (left, right) == (x[start], x[stop])


def test_the_panels_of_a_row_share_their_scales():
    slow = msgspec.structs.replace(BINS, ok=[1, 1, 1], conflicts=[0, 0, 0], p99_ms=[900, 900, 900])
    root = draw(make_panel(COURSE), PlotPanel("no runs", "", []), make_panel(Course(operations=slow)))
    for places in find_ticks(root, "end", "y").values():
        assert places[: len(places) // 2] == places[len(places) // 2 :]


def test_the_texts_of_a_user_stay_texts():
    hostile = '</text><script>x()</script>&"\x00\uffff'
    root = draw(make_panel(Course(operations=BINS, faults=(PlotMark(0, 1, hostile),)), hostile))
    assert root.find(".//{*}script") is None
    assert list(root.itertext()).count('</text><script>x()</script>&"\\u0000') == 2


def test_the_size_of_the_file_does_not_grow_with_faults_and_elections():
    marks = tuple(PlotMark(at_s, at_s + 1e-4, "kill") for at_s in np.linspace(0, 30, 20_000).tolist())
    course = Course(operations=BINS, faults=marks, leaders=marks)
    assert len(draw_figure([[make_panel(course)]])) < 250_000


def test_calls_are_counted_at_their_response_and_timed_at_their_call():
    operations = [
        Operation(0, "write", "k", 1, 900 * MS, 1100 * MS, Outcome.OK),
        Operation(1, "write", "k", 2, 950 * MS, 960 * MS, Outcome.OK),
        Operation(2, "write", "k", 3, 1200 * MS, 2100 * MS, Outcome.FAIL),
        Operation(3, "write", "k", 4, 1300 * MS, None, Outcome.INFO),
        Operation(4, "read", "k", 1, 3500 * MS, 3600 * MS, Outcome.OK),
    ]
    bins = bin_operations(History(operations).columns, 0, 3, (0, 3))
    assert (bins.answered, bins.failed, bins.unknown) == ([1, 1, 0], [0, 0, 1], [0, 1, 0])
    assert (bins.p50_ms, bins.p99_ms) == ([105, None, None], [pytest.approx(198.1), None, None])


def test_a_run_gets_its_plots_with_the_fault_and_the_election(tmp_path):
    folder = Recording.open(record_failover(tmp_path)).folder
    folder.save("results.json", folder.read("results.json") | {"ended_ns": 3000 * MS})
    course = measure_course(Recording(folder))
    assert sum(course.operations.answered) == 250
    assert course.leaders[-1] == PlotMark(pytest.approx(2.01, abs=0.01), course.leaders[-1].start_s, "n2, term 3")
    assert msgspec.json.decode(msgspec.json.encode(course), type=Course) == course

    write_plots(Recording(folder))
    texts = set(ElementTree.parse(tmp_path / "plots.svg").getroot().itertext())
    assert {"etcd, 4 nodes", "partition", "n2, term 3"} <= texts


@given(st.lists(st.tuples(st.integers(0, 29), st.integers(0, 30)), max_size=8))
def test_each_fault_has_its_own_band_and_its_name(periods):
    faults = [PlotMark(start, min(start + length, 30), f"rule r{n}") for n, (start, length) in enumerate(periods)]
    root = draw(make_panel(Course(operations=BINS, faults=tuple(faults))))
    x = find_ticks(root, "middle", "x")
    pixels_per_s = (x["30"][0] - x["0"][0]) / 30
    labels = {label.text: float(label.get("y")) for label in root.findall("{*}text")}
    bands = [[float(band.get(name)) for name in ("y", "x", "width")] for band in root.findall("{*}rect[@height='12']")]

    assert len(bands) == len(faults)
    for start_s, stop_s, name in faults:
        band = [labels[name] - 9.5, x["0"][0] + start_s * pixels_per_s, max((stop_s - start_s) * pixels_per_s, 1)]
        assert pytest.approx(band, abs=0.2) in bands
