// The rows of the time charts (chart.js), except for the lanes of nodes (leaders.js), applications (holders.js) and links (packets.js).
"use strict";
/* global Axis, Subjects, formatDuration, formatTime, holderRows, leadersRow, packetsRow, strokeLine */

const BAR_LANE = 20;
const MAX_BAR_LANES = 6;
const REACH = 14; // pixels around the pointer
const CROWD = 3;
const DASHES = [[], [7, 3], [2, 3], [9, 3, 2, 3]];

/** A row of labelled bars {start, stop, colour, texts, subject}. Bars that overlap get lanes of their own. */
function makeBarRow(page, title, bars) {
  if (!bars.length) return null;
  const lanes = [];
  for (const bar of bars.sort((a, b) => a.start - b.start)) {
    const free = lanes.find((lane) => lane.at(-1).stop <= bar.start) ?? lanes[MAX_BAR_LANES - 1];
    if (free) free.push(bar);
    else lanes.push([bar]);
  }

  const place = (lane, width) => {
    const placed = lane.map((bar) => {
      const x = Axis.x(page.view(), width, bar.start);
      return { ...bar, x, to: Math.max(Axis.x(page.view(), width, bar.stop), x + 4) };
    });
    return placed.filter(({ x, to }) => to >= 0 && x <= width);
  };
  const labels = []; // of each lane, as last drawn

  return {
    title,
    height: lanes.length * BAR_LANE,
    draw(pen, width) {
      lanes.forEach((lane, n) => {
        const placed = place(lane, width);
        for (const { x, to, colour } of placed) {
          pen.fillStyle = page.ink[colour];
          pen.fillRect(x, n * BAR_LANE + 1, to - x, BAR_LANE - 2);
        }
        for (const phase of placed.flatMap(({ phases }) => phases ?? [])) {
          const [x, to] = [phase.start_s, phase.end_s].map((t) => Axis.x(page.view(), width, t));
          pen.fillStyle = getComputedStyle(pen.canvas).getPropertyValue(`--${phase.kind}`) || page.ink.faint;
          pen.fillRect(x, n * BAR_LANE + 1, to - x, BAR_LANE - 2);
        }
        labels[n] = Axis.labels(placed, width, (text) => pen.measureText(text).width);
        for (const { text, x, inside } of labels[n]) {
          pen.fillStyle = inside ? page.ink.paper : page.ink.ink;
          pen.fillText(text, x, n * BAR_LANE + 14);
        }
      });
    },
    pick(t, y, width) {
      const n = Math.floor(y / BAR_LANE);
      const pointer = Axis.x(page.view(), width, t);
      const isHit = ({ x, to }) => x - 4 <= pointer && pointer <= to + 4;
      return (place(lanes[n], width).find(isHit) ?? labels[n]?.find(isHit)?.bar)?.subject;
    },
  };
}

function listShortenings(text) {
  return [text, ...[80, 45, 30].filter((length) => length < text.length - 8).map((length) => `${text.slice(0, length)}…`)];
}

function makeFaultRow(page) {
  return makeBarRow(page, "Faults", page.story.faults.map(({ name, start, stop, did, receipt }) => ({
    start, stop: stop ?? page.story.end, colour: "bad", texts: [...listShortenings(did.startsWith(name) ? did : `${name}: ${did}`), name],
    subject: Subjects.fromMoment(`${name} begins`, start, [["until", stop && formatTime(stop)], ["effect", did], ["receipt", receipt]]),
  })));
}

function makeIncidentRow(page) {
  return makeBarRow(page, "Incidents", (page.story.incidents ?? []).map(({ start_s: start, end_s: stop, node, ms, at_least: atLeast, text, phases }) => ({
    start, stop, colour: "unsure", phases, texts: [`${node ?? "cluster"}: ${atLeast ? "at least " : ""}${formatDuration(ms)}`, node ?? "all"],
    subject: Subjects.fromMoment(text, start, phases.map((phase) => [formatDuration(phase.ms), phase.text])),
  })));
}

function makeElectionRow(page) {
  return makeBarRow(page, "Elections", (page.story.elections ?? []).map(({ start, stop, winner, term }, n) => {
    const subject = page.subjects.elections[n];
    return { start, stop: stop ?? start, colour: winner ? "violet" : "faint", texts: [subject.title, `term ${term}`], subject };
  }));
}

function makeAnomalyRow(page) {
  const anomalies = page.subjects.anomalies.filter((subject) => subject.find);
  return makeBarRow(page, "Anomalies", anomalies.map((subject) => (
    { start: subject.t, stop: subject.t, colour: "bad", texts: [subject.title], subject })));
}

function makeEventRow(page) {
  return makeBarRow(page, "Events", page.story.events.map(({ t, event, node, text }) => ({
    start: t, stop: t, colour: "faint", texts: [event], subject: Subjects.fromMoment(event, t, [["node", node], ["details", text]]),
  })));
}

/** The time after the workload, which would otherwise look like an outage. */
function makeEndingRow(page) {
  const { workload_end: start, end: stop } = page.story;
  const subject = "the clients have stopped: the cluster recovers, and raftmon reads its data";
  return start && makeBarRow(page, "", [{ start, stop, colour: "faint", texts: ["recovery and final reads", "final reads"], subject }]);
}

/** The row that marks which period the message list shows. */
function makeListedRow(page) {
  return {
    title: "",
    height: BAR_LANE,
    draw(pen, width) {
      const period = page.inspector.diagram.getPeriod();
      if (!period || (page.followedSpan && page.inspector.isAtEnd)) return;
      const bar = { start: period.from, stop: period.from + period.span, colour: "blue", texts: ["messages listed below"] };
      makeBarRow(page, "", [bar]).draw(pen, width);
    },
    pick: (t) => `list the messages at ${formatTime(t)}`,
  };
}

function drawOperation(pen, ink, outcome, x, y) {
  const colour = { ok: ink.blue, conflict: ink.good, fail: ink.unsure, unknown: ink.violet, anomaly: ink.bad }[outcome];
  pen.fillStyle = pen.strokeStyle = colour;
  if (outcome === "ok") pen.fillRect(x - 1.25, y - 1.25, 2.5, 2.5);
  else if (outcome === "conflict") pen.fillRect(x - 2, y - 0.75, 4, 1.5);
  else if (outcome === "fail") pen.strokeRect(x - 2, y - 2, 4, 4);
  else if (outcome === "unknown") pen.stroke(new Path2D(`M${x - 3} ${y - 3}l6 6m0 -6l-6 6`));
  else pen.fill(new Path2D(`M${x} ${y - 7}l7 12h-14z`));
}

/** A mark for each operation, on a logarithmic scale. Operations without a response are above the scale. */
function makeLatencyRow(page) {
  const { operations, ink } = page;
  if (!operations.length) return null;
  const latencies = operations.filter(({ ms }) => ms !== null).map(({ ms }) => Math.max(ms, 0.1));
  const lowest = Math.floor(Math.log10(Math.min(1, ...latencies)));
  const highest = Math.ceil(Math.log10(Math.max(10, ...latencies)));
  const hasUnanswered = latencies.length < operations.length;
  const toY = (ms) => (ms === null ? 7 : 88 - ((Math.log10(Math.max(ms, 0.1)) - lowest) / (highest - lowest)) * (hasUnanswered ? 66 : 80));
  const between = (start, stop) => operations.slice(...[start, stop].map((t) => Axis.lowerBound(operations, (each) => each.t, t)));
  const words = {
    ok: "operation succeeded", conflict: "answered: compare-and-set conflict", fail: "failed", unknown: "outcome unknown",
    anomaly: "part of an anomaly",
  };
  const outcomes = Object.keys(words).filter((outcome) => operations.some((operation) => operation.outcome === outcome));
  const powers = Array.from({ length: highest - lowest + 1 }, (_, n) => 10 ** (lowest + n));

  return {
    title: "Client latency",
    height: 94,
    legend: outcomes.map((outcome) => [words[outcome], (pen, x, y) => drawOperation(pen, ink, outcome, x, y)]),
    scale: () => [
      ...powers.map((ms) => [ms < 1000 ? `${ms} ms` : `${ms / 1000} s`, toY(ms)]), ...(hasUnanswered ? [["no response", toY(null)]] : []),
    ],
    draw(pen, width) {
      const view = page.view();
      const shown = between(view.from, view.from + view.span);
      for (const { outcome, t, ms } of [...shown, ...shown.filter((operation) => operation.outcome === "anomaly")])
        drawOperation(pen, ink, outcome, Axis.x(view, width, t), toY(ms));

      const selected = page.inspector.subject?.operation;
      pen.strokeStyle = ink.ink;
      if (selected) pen.strokeRect(Axis.x(view, width, selected.t) - 6, toY(selected.ms) - 6, 12, 12);
    },
    pick(t, y, width) {
      const pixel = page.view().span / width;
      const listNear = (time, height) => {
        const distance = (operation) => Math.hypot((operation.t - time) / pixel, toY(operation.ms) - height);
        const near = between(time - REACH * pixel, time + REACH * pixel).filter((operation) => distance(operation) < REACH);
        return near.sort((a, b) => distance(a) - distance(b));
      };
      const [nearest] = listNear(t, y);
      if (!nearest) return null;

      // In a crowd of marks, the reader means no particular one, so one with a trace is preferred.
      const crowd = listNear(nearest.t, toY(nearest.ms));
      const mayDiffer = !nearest.trace && crowd.length > CROWD && nearest.outcome !== "anomaly";
      return Subjects.fromOperation((mayDiffer && crowd.find(({ trace }) => trace)) || nearest);
    },
  };
}

/** The corners of a line that keeps each value of `points` ([time, value]) until the next point, or until `end`. */
function listStepCorners(points, end) {
  return points.flatMap(([t, value], n) => [[t, value], [points[n + 1]?.[0] ?? Math.max(end, t), value]]);
}

/** A chart of series {name, points} as steps. Its scale fits the values in view. A value of null is a gap. */
function makeStepRow(page, title, series, { end, unit = "", fromZero = true }) {
  if (!series.length) return null;
  const stroke = (pen, n, points) => strokeLine(
    pen, page.ink[["blue", "unsure", "violet", "good", "bad"][n % 5]], points, { width: 1.8, dash: DASHES[n % DASHES.length] });
  const findPoint = (points, t) => Axis.lowerBound(points, ([time]) => time, t) - 1;
  const format = (value) => value.toLocaleString("en", { maximumFractionDigits: 1 }) + unit;

  function fitScale() {
    const { from, span } = page.view();
    const values = series.flatMap(({ points }) =>
      points.slice(Math.max(findPoint(points, from), 0), findPoint(points, from + span) + 1).flatMap(([, value]) => value ?? []));
    const least = fromZero || !values.length ? 0 : Math.min(...values);
    const range = { from: least, span: Math.max(Math.max(...values) - least, 5) };
    return { ticks: Axis.ticks(range, 5).times, toY: (value) => 82 - Axis.x(range, 76, value) };
  }

  return {
    title,
    height: 88,
    legend: series.map(({ name }, n) => [name.slice(0, 30), (pen, x, y) => stroke(pen, n, [[x - 9, y], [x + 9, y]])]),
    scale() {
      const { ticks, toY } = fitScale();
      return ticks.map((value) => [format(value), toY(value)]);
    },
    draw(pen, width) {
      const { toY } = fitScale();
      const toX = (t) => Math.min(Math.max(Axis.x(page.view(), width, t), -5), width + 5);
      series.forEach(({ points }, n) => {
        const pieces = [[]];
        for (const [t, value] of listStepCorners(points, end)) {
          if (value === null) pieces.push([]);
          else pieces.at(-1).push([toX(t), toY(value)]);
        }
        for (const piece of pieces) stroke(pen, n, piece);
      });
    },
    pick(t) {
      const values = series.map(({ name, points }) => [name, points[findPoint(points, t)]?.[1] ?? null]);
      return [formatTime(t), ...values.filter(([, value]) => value !== null).map(([name, value]) => `${name}: ${format(value)}`)].join("\n");
    },
  };
}

/** A chart of one column of the nodes' states. An index is 0 until a message shows it. A node out of sight has a gap. */
function makeStateRow(page, title, column) {
  const series = page.lanes.map(({ node, states, hidden }) => {
    const seen = states.filter((state) => state[column] && !hidden.some(({ from, to }) => from <= state[0] && state[0] <= to));
    const points = seen.map((state) => [state[0], state[column]]);
    if (points.length) points.push(...hidden.map(({ from }) => [from, null]));
    return { name: node, points: points.sort(([one], [other]) => one - other) };
  });
  const end = page.story.recorded ?? page.story.end;
  return makeStepRow(page, title, series.filter(({ points }) => points.length), { end, fromZero: false });
}

/** A chart of values per bin, by name. With the unit "/s" they are counts, and become rates. */
function makeBinRow(page, title, { start, bin }, valuesByName, unit) {
  const largest = Object.entries(valuesByName).sort(([, a], [, b]) => Math.max(...b) - Math.max(...a)).slice(0, 12);
  const series = largest.map(([name, values]) => (
    { name, points: values.map((value, n) => [start + n * bin, unit === "/s" ? value / bin : value]) }));
  return makeStepRow(page, title, series, { end: start + bin * series[0].points.length, unit });
}

/** The rows that are always shown. */
function listMainRows(page) {
  return [
    makeFaultRow(page), makeIncidentRow(page), makeAnomalyRow(page), ...holderRows(page), makeElectionRow(page), leadersRow(page),
    packetsRow(page), makeStateRow(page, "Last log index", 5), makeLatencyRow(page), makeEndingRow(page),
    page.story.rates?.kinds && makeListedRow(page),
  ].filter(Boolean);
}

/** The rows under "More charts". */
function listFoldedRows(page) {
  const { service, rates } = page.story;
  const [ok, refused, unknown] = service?.counts ?? [];
  const failed = refused?.map((count, n) => count - service.conflicts[n]);
  return [
    service && makeBinRow(page, "Throughput", service, { ok, conflicts: service.conflicts, failed, unknown }, "/s"),
    service && makeBinRow(page, "Latency", service, { p50: service.p50, p99: service.p99 }, " ms"),
    makeStateRow(page, "Term", 2), makeStateRow(page, "Commit index", 4),
    rates?.kinds && makeBinRow(page, "Message kinds", rates, rates.kinds, "/s"),
    rates?.links && makeBinRow(page, "Links", rates, rates.links, "/s"),
    makeEventRow(page),
  ].filter(Boolean);
}

if (typeof module !== "undefined") module.exports = { listStepCorners, listMainRows, listFoldedRows };
