// The sequence diagram, which is also the table of messages. Only the rows in view are in the document.
"use strict";
/* global Axis, describeContent, describeFate, summarizeFold, findStretch */

const ROW_HEIGHT = 22;

/** Texts of a run reach the document only as textContent. */
function makeElement(tag, className, text) {
  return Object.assign(document.createElement(tag), { className, textContent: text ?? "" });
}

function makeCell(className, text) {
  const cell = makeElement("div", className, text);
  cell.setAttribute("role", "gridcell");
  return cell;
}

function classifyKind(kind) {
  if (/Vote|Timeout|Transfer/.test(kind)) return "election";
  return /App|Prop|Snap/.test(kind) ? "replication" : "routine";
}

class SequenceDiagram {
  /** `handlers` are {select(row), toggle(fold), scroll()}. The rows are those of buildRows. */
  constructor(element, handlers) {
    this.element = element;
    this.body = element.querySelector(".rows");
    this.handlers = handlers;
    this.rows = [];
    this.lanes = [];
    this.meanings = new Map(); // what messages mean for the selected operation, by id
    this.drawnTop = 0;
    this.cursor = -1; // the number of the selected row

    element.addEventListener("scroll", () => this.top !== this.drawnTop && this.draw());
    element.addEventListener("keydown", (event) => this.handleKey(event));
    this.body.addEventListener("click", (event) => {
      const row = event.target.closest(".row");
      if (!row) return;
      this.moveCursor(Number(row.dataset.number));
      this.toggleFold();
    });
  }

  /** `lanes` are those of buildLanes, and `marked` has the ids of the messages to highlight. */
  setRows(table, rows, lanes, marked) {
    Object.assign(this, { table, rows, lanes, marked });
    this.body.style.height = `${rows.length * ROW_HEIGHT}px`;
    this.element.style.setProperty("--lanes", Math.max(lanes.length, 2));
    this.element.setAttribute("aria-rowcount", rows.length + 1);
    const labels = shortenAddresses(lanes.map(({ node }) => node));
    const names = lanes.map(({ node }, n) => Object.assign(makeElement("span", "", labels[n]), { title: node }));
    this.element.querySelector(".heading .link").replaceChildren(...(names.length ? names : ["link"]));
  }

  get top() {
    return Math.round(this.element.scrollTop / ROW_HEIGHT);
  }

  get pageRows() {
    return Math.floor(this.element.clientHeight / ROW_HEIGHT) - 1;
  }

  getTime(row) {
    return typeof row === "number" ? this.table.getTime(row) : row.t;
  }

  /** The times of the first and the last row in view, or null. */
  getPeriod() {
    const shown = this.rows.slice(this.top, this.top + this.pageRows);
    if (!shown.length) return null;
    const last = shown.at(-1);
    const from = this.getTime(shown[0]);
    return { from, span: this.getTime(last.positions?.at(-1) ?? last) - from };
  }

  findTime(seconds) {
    return Axis.lowerBound(this.rows, (row) => this.getTime(row), seconds - 2e-6);
  }

  scrollTo(number) {
    this.element.scrollTop = number * ROW_HEIGHT;
    this.draw();
  }

  moveCursor(number) {
    if (!this.rows.length) return;
    this.cursor = Math.min(Math.max(number, 0), this.rows.length - 1);
    this.handlers.select(this.rows[this.cursor]);
    this.scrollTo(Math.min(this.cursor, Math.max(this.top, this.cursor - this.pageRows + 1)));
  }

  toggleFold() {
    if (this.rows[this.cursor]?.positions) this.handlers.toggle(this.rows[this.cursor]);
  }

  handleKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const steps = {
      ArrowDown: 1, n: 1, ArrowUp: -1, p: -1, PageDown: this.pageRows, PageUp: -this.pageRows, End: Infinity, Home: -Infinity,
    };
    const isInView = this.cursor >= this.top && this.cursor <= this.top + this.pageRows;
    if (event.key in steps) this.moveCursor((isInView ? this.cursor : this.top - 1) + steps[event.key]);
    else if (event.key === "Enter" || event.key === " ") this.toggleFold();
    else return;
    event.preventDefault();
  }

  draw() {
    this.drawnTop = this.top;
    const first = Math.max(this.top - 4, 0);
    const rows = this.rows.slice(first, this.top + this.pageRows + 4);
    this.element.removeAttribute("aria-activedescendant");
    this.body.replaceChildren(...rows.map((row, n) => this.drawRow(row, first + n)));
    this.handlers.scroll();
  }

  drawRow(row, number) {
    const element = makeElement("div", "row");
    element.id = `row-${number}`;
    element.dataset.number = number;
    element.style.top = `${number * ROW_HEIGHT}px`;
    element.setAttribute("role", "row");
    element.setAttribute("aria-rowindex", number + 2);
    element.setAttribute("aria-selected", number === this.cursor);
    if (number === this.cursor) this.element.setAttribute("aria-activedescendant", element.id);

    if (typeof row === "number") this.fillMessage(element, this.table.read(row));
    else if (row.positions) this.fillFold(element, row);
    else if (row.arrow) this.fillClientRow(element, row);
    else {
      element.classList.add("note", row.style);
      element.append(makeCell("time", row.style === "gap" ? "" : row.t.toFixed(6)), this.drawLink(row.t, []), makeCell("text", row.text));
    }
    return element;
  }

  fillMessage(element, message) {
    const fate = describeFate(message);
    const content = this.meanings.get(message.id) ?? describeContent(message, this.table.readOperations(message.id));
    const rule = fate.text && message.rule ? `[rule ${message.rule.replaceAll("+", " and ")}] ` : "";
    element.classList.add("message", classifyKind(message.kind));
    element.classList.toggle("marked", this.marked.has(message.id));
    element.append(
      makeCell("time", message.t.toFixed(6)), this.drawLink(message.t, [message]), makeCell("kind", message.kind),
      makeCell("number", message.term || ""), makeCell("number", message.index || ""),
      makeCell(message.reject ? "content invalid" : "content", rule + content),
      makeCell(`fate ${fate.style}`, fate.text),
    );
  }

  fillClientRow(element, { t, kind, text, arrow }) {
    element.classList.add("client");
    element.append(
      makeCell("time", t.toFixed(6)), this.drawLink(t, [arrow]), makeCell("kind", kind), makeCell("number"), makeCell("number"),
      makeCell("content", text), makeCell("fate"),
    );
  }

  fillFold(element, fold) {
    const { id, term } = this.table.columns;
    fold.summary ??= summarizeFold(this.table, fold);
    const { arrows, content, fate } = fold.summary;
    const kind = makeCell("kind", `${fold.isOpen ? "▾" : "▸"} heartbeats ×${fold.positions.length}`);
    kind.setAttribute("aria-expanded", fold.isOpen);
    element.classList.add("fold", "routine");
    element.classList.toggle("marked", fold.positions.some((position) => this.marked.has(id[position])));
    element.append(
      makeCell("time", fold.t.toFixed(6)), this.drawLink(fold.t, fold.isOpen ? [] : arrows), kind,
      makeCell("number", term[fold.positions[0]] || ""), makeCell("number"), makeCell("content", content),
      makeCell(`fate ${fate.style}`, fate.text),
    );
  }

  /** The cell with a piece of each node's lifeline, in the style of its role at that time, and the messages' arrows. */
  drawLink(t, messages) {
    const cell = makeCell("link");
    cell.setAttribute("aria-label", messages.map(({ source, target }) => `${source ?? "?"} to ${target ?? "?"}`).join(", "));
    for (const lane of this.lanes) {
      const lifeline = makeElement("span", "lifeline");
      lifeline.dataset.role = findStretch(lane, t + 2e-6)?.role ?? "";
      cell.append(lifeline);
    }

    for (const message of messages) {
      // An unknown end lies at the left edge.
      const [from, to] = [message.source, message.target].map((node) => Math.max(this.lanes.findIndex((lane) => lane.node === node) + 0.5, 0));
      const arrow = makeElement("i", `shaft ${to < from ? "leftward" : ""} ${describeFate(message).style}`);
      arrow.style.left = `${(Math.min(from, to) / this.lanes.length) * 100}%`;
      arrow.style.width = `${(Math.abs(to - from) / this.lanes.length) * 100}%`;
      if (messages.length > 1) arrow.style.marginTop = message.kind === "MsgHeartbeat" ? "-4px" : "4px";
      cell.append(arrow);
    }
    return cell;
  }
}

if (typeof module !== "undefined") module.exports = { SequenceDiagram };

/** The names without the parts that all addresses among them begin with: 10.9.0.11 and 10.9.0.12 become .11 and .12. */
function shortenAddresses(names) {
  const isAddress = (name) => /^[\da-f]*[.:][\da-f.:]+$/.test(name);
  const split = (name) => name.split(/(?=[.:])/);
  const addresses = names.filter(isAddress).map(split);
  const shared = addresses[0]?.findIndex((part, n) => addresses.some((other) => other[n] !== part));
  return names.map((name) => (isAddress(name) && shared > 0 && split(name).slice(shared).join("")) || name);
}
