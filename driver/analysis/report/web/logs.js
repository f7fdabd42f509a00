// Each node's log at the selected moment. log_list.py packs the changes, and logs/grid.py draws the same in a terminal.
"use strict";
/* global Axis, byId, makeElement, unpackTable */

const LOG_COLUMNS = 20;
const TERM_SHADES = 6;

/** The term of an entry, or 0 if the log lacks it or its term is unknown. */
const findEntryTerm = (log, index) => (index <= log.last && log.spans.findLast(([first]) => first <= index)?.[1]) || 0;

function findDivergence(logs) {
  const starts = logs.flatMap((log) => log.spans.map(([first]) => first)).sort((a, b) => a - b);
  return starts.find((index) => new Set(logs.map((log) => findEntryTerm(log, index)).filter(Boolean)).size > 1);
}

/** The indexes nearest to the divergence and to the ends of the logs. A null stands for those between two of them. */
function chooseIndexes(logs, divergence) {
  const end = Math.max(0, ...logs.map((log) => log.possible));
  const starts = logs.filter((log) => log.spans.length).map((log) => log.spans[0][0]);
  const begin = starts.length ? Math.min(...starts) : 1;
  const anchors = [end, divergence, ...logs.map((log) => log.last).sort((a, b) => b - a)].filter(Boolean);
  const chosen = new Set();
  for (let distance = 0; distance < LOG_COLUMNS; distance++) {
    for (const index of anchors.flatMap((anchor) => [anchor - distance, anchor + distance]))
      if (anchors.includes(index) || (begin <= index && index <= end)) chosen.add(index);
  }
  const indexes = [...chosen].slice(0, LOG_COLUMNS).sort((a, b) => a - b);
  return indexes.flatMap((index, n) => (n && indexes[n - 1] < index - 1 ? [null, index] : [index]));
}

function drawEntry(log, index, shades) {
  if (!index || index > log.possible) return makeElement("td", "");
  const term = findEntryTerm(log, index);
  const cell = makeElement("td", index <= log.commit ? "entry committed" : "entry", index <= log.snapshot ? "s" : term || "?");
  if (term) cell.dataset.shade = shades.indexOf(term) % TERM_SHADES;
  return cell;
}

function makeHeading(text, scope, className = "") {
  return Object.assign(makeElement("th", className, text), { scope });
}

class LogGrid {
  constructor() {
    this.positions = new Map(); // of each node's changes
    this.shownAt = null;
  }

  async load(packed) {
    if (!packed) return;
    this.spans = packed.spans;
    this.periods = packed.periods;
    this.changes = await unpackTable(packed.changes);
    for (const node of packed.nodes) this.positions.set(node, []);
    for (const [position, node] of this.changes.node.entries()) this.positions.get(node).push(position);
  }

  read(t) {
    const c = this.changes;
    const logs = [];
    for (const [node, positions] of this.positions) {
      const n = positions[Axis.lowerBound(positions, (position) => c.microseconds[position], Math.round(t * 1e6) + 1) - 1];
      if (n === undefined) continue;
      logs.push({
        node, role: c.role[n], term: c.term[n], commit: c.commit[n], snapshot: c.snapshot[n], last: c.last_index[n],
        possible: c.possible_index[n], isOpen: c.is_open[n], spans: this.spans[c.spans[n]],
      });
    }
    return logs;
  }

  /** Draw the logs at a time, or for Infinity at the end. `run` names the run in a command. */
  show(t, run) {
    if (!this.positions.size || t === this.shownAt) return;
    this.shownAt = t;
    if (this.periods.length && t !== Infinity && !this.periods.some(([from, to]) => from < t * 1e6 && t * 1e6 < to)) {
      byId("grid").replaceChildren();
      byId("grid-moment").textContent = `This page has them only around events. Run: raftmon messages ${run ?? "latest"} --logs-at=${t.toFixed(6)}`;
      return;
    }
    const logs = this.read(t);
    const divergence = findDivergence(logs);
    const indexes = chooseIndexes(logs, divergence);
    const shades = [...new Set(logs.flatMap((log) => log.spans.map(([, term]) => term)))].sort((a, b) => a - b);
    const numbers = ["term", "commit", ...(logs.some((log) => log.snapshot) ? ["snapshot"] : []), "last"];

    const heading = makeElement("tr", "");
    heading.append(...["node", "role", ...numbers].map((name) => makeHeading(name, "col")));
    heading.append(...indexes.map((index) => makeHeading(index ?? "…", "col", index === divergence ? "invalid" : "")), makeElement("td", ""));
    const rows = logs.map((log) => {
      const row = makeElement("tr", "");
      row.append(makeHeading(log.node, "row"), makeElement("td", "", log.role), ...numbers.map((name) => makeElement("td", "", log[name] || "")));
      row.append(...indexes.map((index) => drawEntry(log, index, shades)), makeElement("td", "", log.isOpen ? "+" : ""));
      return row;
    });
    byId("grid").replaceChildren(heading, ...rows);
    const moment = t === Infinity ? "at the end" : `at ${t.toFixed(6)} s`;
    byId("grid-moment").textContent = divergence ? `${moment}; they diverge at index ${divergence}` : moment;
  }
}

if (typeof module !== "undefined") module.exports = { LogGrid };
