// The message inspector: the filters, the selected subject and the details around the sequence diagram.
"use strict";
/* global Axis, MessageTable, SequenceDiagram, buildRows, describeFate, summarizeFold, formatCount, formatTime, makeElement */

const FILTERS = { node: "member", peer: "peer", kind: "kind", term: "term", key: "key" }; // and the ids of their controls
const CONTEXT_ROWS = 7; // above a subject
const byId = (id) => document.getElementById(id);

/** Replace all options but the first by these [text, value]. An open menu closes only if they have changed. */
function setOptions(select, options) {
  const { value } = select;
  if (String([...select.options].slice(1).map((option) => [option.text, option.value])) === String(options)) return;
  select.replaceChildren(select.options[0], ...options.map((option) => new Option(...option)));
  select.value = options.some((option) => option[1] === value) ? value : "";
}

function showDetails(title, fields) {
  const list = makeElement("dl", "");
  for (const [name, value] of fields)
    if ((value ?? "") !== "") list.append(makeElement("dt", "", name), makeElement("dd", "", value));
  byId("details").replaceChildren(makeElement("h3", "", title), list);
}

/** Show the parts of an operation's latency as a waterfall, and the remarks of its trace, above its fields. */
function showTrace({ parts, remarks }) {
  const total = parts.reduce((sum, { ms }) => sum + ms, 0) || 1;
  const list = makeElement("ol", "parts");
  let elapsed = 0;
  for (const { part, ms, link_ms: linkMs, until } of parts) {
    const bar = makeElement("i", "");
    Object.assign(bar.style, { marginLeft: `${(elapsed / total) * 99}%`, width: `${(ms / total) * 99}%` });
    elapsed += ms;
    const onLinks = linkMs ? ` (${linkMs.toFixed(3)} ms on links)` : "";
    const item = makeElement("li", "");
    item.append(makeElement("b", "", part), makeElement("span", "number", `${ms.toFixed(3)} ms`), bar);
    item.append(makeElement("span", "hint", `until ${until}${onLinks}`));
    list.append(item);
  }
  byId("details").firstChild.after(list, ...remarks.map((remark) => makeElement("p", "remark", remark)));
}

function showSubject(subject) {
  showDetails(subject?.title ?? "Select a row to see its fields", subject?.fields ?? []);
  if (subject?.operation?.trace) showTrace(subject.operation.trace);
}

/** Insert an operation's call and response into the rows, and the notes between the two that are still missing. */
function insertClientRows(rows, table, clientRows, notes) {
  const [call, response] = clientRows;
  const meanwhile = response ? notes.filter(({ t }) => t >= call.t && t <= response.t) : [];
  const getTime = (row) => row.t ?? table.getTime(row);
  for (const row of [...clientRows, ...meanwhile]) {
    if (!rows.includes(row)) rows.splice(Axis.lowerBound(rows, getTime, row.t), 0, row);
  }
}

function listFields(message, operations, run) {
  const { firstPacket, packet } = message;
  return [
    ["time", `${message.t.toFixed(6)} s`], ["fate", describeFate(message).text || "passed"], ["monitor", message.verdict],
    ["rule", message.rule?.replaceAll("+", " and ")],
    ["copies", message.copies], ["term", message.term], ["index", message.index], ["log term", message.logTerm], ["commit", message.commit],
    ["rejected", message.reject ? `yes, hint ${message.hint}` : "no"], ["context", message.context],
    ["snapshot", message.snapshot && `${message.snapshot}, term ${message.snapshotTerm}`], ["group", message.group],
    ["stream", message.stream], ["size", formatCount(message.size, "byte")],
    ["packets", firstPacket === packet ? packet : `${firstPacket} to ${packet}`], ["entries", message.entries],
    ...operations.map(({ index, term, text }) => (index ? [`entry ${index}`, `${text} (term ${term})`] : ["entry", text])),
    ["Wireshark", `frame.number == ${packet}`], ["command", `raftmon messages ${run ?? "latest"} --where "packet = ${packet}"`],
  ];
}

function describeOmission(table) {
  if (table.isExcerpt) {
    const [from, to] = [0, table.length - 1].map((position) => table.getTime(position).toFixed(1));
    return `, the most that a live page lists: those from ${from} s to ${to} s. Select another time to see others`;
  }
  return table.count > table.length ? ` (${(table.count - table.length).toLocaleString("en")} more are left out)` : "";
}

function describeUndecided(table) {
  return table.undecided ? `. ${formatCount(table.undecided, "message")} may match too: only the packets could tell` : "";
}

class Inspector {
  /** `onChange` is called when other messages come into view, or another subject is selected. */
  constructor(onChange) {
    this.table = new MessageTable();
    this.context = { lanes: [], notes: [] };
    this.subject = null;
    this.subjectIds = new Set();
    this.chosen = null; // the message of the selected row
    this.openFolds = new Set();
    this.diagram = new SequenceDiagram(byId("space"), {
      select: (row) => this.showRow(row), toggle: (fold) => this.toggleFold(fold), scroll: onChange,
    });

    for (const id of [...Object.values(FILTERS), "troubled"])
      byId(id).addEventListener("input", () => {
        byId("only").checked = false; // a filter searches the whole run
        this.refresh();
      });
    for (const id of ["fold", "only"]) byId(id).addEventListener("input", () => this.refresh());
    byId("clear").addEventListener("click", () => this.select(null));
    byId("space").addEventListener("keydown", (event) => event.key === "Escape" && this.select(null));
  }

  /** Show other messages, and keep the reader's place. `context` is {lanes, notes, run}. */
  setTable(table, context) {
    const isNewFilter = table.where !== this.table.where;
    Object.assign(this, { table, context });
    for (const id of ["member", "peer"]) setOptions(byId(id), context.lanes.map(({ node }) => [node, node]));
    setOptions(byId("kind"), [...new Set(table.columns.kind)].sort().map((kind) => [kind, kind]));
    if (isNewFilter) this.select(null);
    else this.refresh();
  }

  /** Whether the reader has selected nothing, and has not scrolled away from the newest message. */
  get isAtEnd() {
    const { top, pageRows, rows } = this.diagram;
    return !this.chosen && !this.subject && top + pageRows >= rows.length - 1;
  }

  /** The time of the selected row, or else of the selected subject. */
  get selectedTime() {
    const { diagram, chosen, subject } = this;
    const row = diagram.rows[diagram.cursor];
    return row === undefined ? (chosen ?? subject)?.t : diagram.getTime(row);
  }

  /** Build the rows again. The list stays at the same time. */
  refresh() {
    const { table, diagram, subjectIds } = this;
    const period = diagram.getPeriod();
    const isNarrowed = byId("only").checked;
    const conditions = Object.fromEntries(Object.entries(FILTERS).map(([name, id]) => [name, byId(id).value.trim()]));
    const positions = table.filter({ ...conditions, troubled: byId("troubled").checked, ids: isNarrowed ? subjectIds : null });
    const clientRows = this.subject?.clientRows ?? [];
    const folds = byId("fold").checked && !conditions.kind && !(isNarrowed && clientRows.length);
    const rows = buildRows(table, positions, positions.length ? this.context.notes : [], folds ? this.openFolds : null);
    if (clientRows.length) insertClientRows(rows, table, clientRows, this.context.notes);
    const clientLanes = clientRows.slice(0, 1).map(({ arrow }) => ({ node: arrow.source, stretches: [] }));

    diagram.meanings = new Map(this.subject?.operation?.trace?.steps);
    diagram.setRows(table, rows, [...clientLanes, ...this.context.lanes], isNarrowed ? new Set() : subjectIds);
    diagram.cursor = this.chosen ? rows.indexOf(table.columns.id.indexOf(this.chosen.id)) : -1;
    diagram.scrollTo(period ? diagram.findTime(period.from) : 0);

    const share = positions.length < table.length ? `${positions.length.toLocaleString("en")} of ` : "";
    byId("count").textContent = share + formatCount(table.length, "message") + describeOmission(table) + describeUndecided(table);
    diagram.body.dataset.empty = table.length || table.where ? "No message matches the filter." : "No messages were decoded.";
  }

  /** Select a subject's messages, or nothing. If they do not fit on one page, the list hides the other messages. */
  select(subject) {
    const { diagram } = this;
    const messages = (subject?.find?.(this.table) ?? []).sort((a, b) => a.id - b.id);
    this.subject = subject;
    this.subjectIds = new Set(messages.map((message) => message.id));
    this.chosen = null;
    byId("only").checked = Boolean(subject?.operation && messages.length);
    byId("selection").hidden = !subject?.find;
    if (subject?.find) {
      for (const id of Object.values(FILTERS)) byId(id).value = "";
      byId("troubled").checked = false;
      byId("subject").textContent = `${subject.title} · ${formatCount(this.subjectIds.size, "message")}`;
    }
    showSubject(subject);
    this.refresh();
    if (!subject) return;
    if (byId("only").checked) return diagram.scrollTo(0);

    const first = diagram.findTime(messages[0]?.t ?? subject.t);
    const spareRows = diagram.pageRows - (diagram.findTime((messages.at(-1)?.t ?? subject.t) + 4e-6) - first);
    if (spareRows >= 0) return diagram.scrollTo(first - Math.min(spareRows, CONTEXT_ROWS));

    byId("only").checked = true;
    this.refresh();
    const climax = subject.climax === undefined ? 0 : diagram.findTime(subject.climax);
    diagram.scrollTo(Math.max(climax - CONTEXT_ROWS, 0));
  }

  showRow(row) {
    this.chosen = typeof row === "number" ? this.table.read(row) : null;
    if (this.chosen) {
      const { id, kind, source, target } = this.chosen;
      const fields = listFields(this.chosen, this.table.readOperations(id), this.context.run);
      showDetails(`message ${id}: ${kind} ${source ?? "?"} → ${target ?? "?"}`, fields);
    } else if (row.positions) {
      const { content, fate } = summarizeFold(this.table, row);
      showDetails(`${row.positions.length} heartbeats and responses`, [["from", formatTime(row.t)], ["sent", content], ["fate", fate.text]]);
    } else if (row.arrow) showSubject(this.subject);
    else showDetails(row.text, [["time", formatTime(row.t)]]);
  }

  toggleFold(fold) {
    const { cursor, top } = this.diagram;
    if (!this.openFolds.delete(fold.id)) this.openFolds.add(fold.id);
    this.refresh();
    this.diagram.cursor = cursor;
    this.diagram.scrollTo(top);
  }
}

if (typeof module !== "undefined") module.exports = { Inspector };
