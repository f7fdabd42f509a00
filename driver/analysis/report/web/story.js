// Connects the parts of a run's page: the findings, the time charts and the message inspector.
"use strict";
/* global Axis, Inspector, LogGrid, MessageTable, Subjects, TimeChart, ViewAddress, buildLanes, byId, listFoldedRows, listMainRows,
   listNotes, listSubjects, readOperations, setOptions */

const MAX_MOMENTS = 600;
const MAX_NODES = 32;
const COLOURS = ["ink", "faint", "line", "paper", "soft", "good", "bad", "unsure", "blue", "violet", "band", "warning"];

const sortNodes = (names) => [...new Set(names)].filter(Boolean).slice(0, MAX_NODES).sort((a, b) => a.localeCompare(b, "en", { numeric: true }));

class StoryPage {
  constructor(story) {
    this.ink = {};
    this.zoomedView = null; // null: the whole run, even if it grows
    this.followedSpan = null; // a live page shows only so many of the last seconds
    this.isLive = Boolean(byId("follow"));
    this.isDrawPending = false;
    this.address = new ViewAddress(this);
    this.inspector = new Inspector(() => this.requestDraw());
    this.logs = new LogGrid();
    this.charts = [new TimeChart(byId("rows"), this), new TimeChart(byId("more-rows"), this)];
    this.setStory(story);
    this.listen();

    // The charts do not wait for the messages.
    this.ready = Promise.all([this.logs.load(story.logs), this.setMessages(story.messages)]).then(() => {
      this.inspector.select(this.inspector.subject ?? this.chooseOpening());
      if (!this.isLive) return this.address.restore();
    });
  }

  listen() {
    byId("whole").addEventListener("click", () => this.setView(this.limits));
    byId("closer").addEventListener("click", () => this.zoom(0.5));
    byId("wider").addEventListener("click", () => this.zoom(2));
    byId("more").addEventListener("toggle", () => this.draw());
    byId("moment").addEventListener("change", ({ target }) => target.value && this.select(this.moments[target.value]));
    for (const finding of document.querySelectorAll("[data-finding]"))
      finding.addEventListener("click", () => {
        if (!getSelection().isCollapsed && finding.contains(getSelection().anchorNode)) return; // the reader copies text
        this.reveal(this.subjects.findings[finding.dataset.finding]);
      });

    window.addEventListener("message", ({ source, data }) => source === window.parent && data.trace && this.addTrace(data));
    window.addEventListener("resize", () => this.requestDraw());
    window.addEventListener("beforeprint", () => this.draw());
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.draw());
  }

  setStory(story) {
    const states = story.states ?? [];
    this.story = story;
    this.operations = readOperations(story);
    this.subjects = listSubjects(story, this.operations);
    this.nodes = sortNodes([
      ...(story.members ?? []), ...states.map((state) => state[1]), ...story.said.map(({ node }) => node),
      ...(story.findings ?? []).map(({ member }) => member),
    ]);
    this.lanes = buildLanes(story, this.nodes);

    const first = Math.min(0, states[0]?.[0] ?? 0, story.rates?.start ?? 0);
    this.limits = { from: first - 0.02, span: Math.max(story.end - first, 0.1) * 1.005 + 0.04 };
    this.moments = Object.values(this.subjects).flat().slice(0, MAX_MOMENTS).sort((a, b) => a.t - b.t);
    setOptions(byId("moment"), this.moments.map(({ t, title }, n) => [`${t.toFixed(3)} s ${title}`, String(n)]));

    this.charts[0].rows = listMainRows(this);
    this.charts[1].rows = listFoldedRows(this);
    this.draw();
  }

  /** Show a list from message_list.py. With `follow`, a reader at the end of the list stays at its end. */
  async setMessages(packed, { follow = false } = {}) {
    const table = await MessageTable.unpack(packed);
    const { inspector, story } = this;
    const { isAtEnd } = inspector;
    const nodes = sortNodes([...this.nodes, ...new Set(table.columns.source), ...new Set(table.columns.target)]);
    inspector.setTable(table, { lanes: buildLanes(story, nodes), notes: listNotes(story), run: story.command_run });
    if (follow && isAtEnd) inspector.diagram.scrollTo(inspector.diagram.rows.length);
  }

  /** What the list opens on: an anomaly, a leader change, a finding, an election, a rule's first hit, or a write. */
  chooseOpening() {
    const { anomalies, findings, elections } = this.subjects;
    const leaderChange = elections.find(({ t }, n) => t >= 0 && this.story.elections[n].winner);
    const subject = anomalies[0] ?? leaderChange ?? findings[0] ?? elections.find(({ t }) => t >= 0);
    const { table } = this.inspector;
    if (subject || !table.length) return subject ?? null;

    const start = table.findTime(0);
    for (const [title, column] of [["the first message that a rule acted on", "action"], ["the first append", "first_index"]]) {
      const position = table.columns[column].findIndex((value, n) => value && n >= start);
      if (position >= 0) return Subjects.fromMoment(title, table.getTime(position));
    }
    return null;
  }

  view() {
    if (this.followedSpan) return { from: Math.max(this.story.end - this.followedSpan, 0), span: this.followedSpan };
    return this.zoomedView ?? this.limits;
  }

  setView(view) {
    this.followedSpan = null;
    this.zoomedView = view.span < this.limits.span ? Axis.clamp(view, this.limits) : null;
    this.requestDraw();
  }

  /** Zoom around the selected message or subject, or else around the listed messages. */
  zoom(factor) {
    const { chosen, subject, diagram } = this.inspector;
    this.setView(Axis.zoomAt(this.view(), this.limits, (chosen ?? subject)?.t ?? diagram.getPeriod()?.from ?? null, factor));
  }

  pan(share) {
    const { from, span } = this.view();
    this.setView({ from: from + share * span, span });
  }

  async select(subject) {
    const { from, span } = this.view();
    if (subject.t < from || subject.t > from + span) this.setView({ from: subject.t - span / 2, span });
    const moment = this.moments.indexOf(subject);
    byId("moment").value = moment < 0 ? "" : moment;
    this.inspector.select(subject);
    if (subject.operation && !subject.operation.trace) this.requestTrace(subject.operation);
    await window.raftmonFilter?.loadAround(subject);
  }

  /** Ask the server, or the page of the store around this report. Without either, the page keeps naming the command. */
  requestTrace({ index }) {
    if (window.raftmonFilter) window.raftmonFilter.loadTrace(index);
    else if (window.parent !== window) window.parent.postMessage({ index }, "*");
  }

  /** Select an operation again, with its trace. */
  addTrace({ index, trace }) {
    const operation = this.inspector.subject?.operation;
    if (operation?.index !== index) return;
    operation.trace = trace;
    this.inspector.select(Subjects.fromOperation(operation));
  }

  /** Select a subject, and bring the list into view. */
  reveal(subject) {
    this.select(subject);
    byId("tip").hidden = true;
    byId("space").scrollIntoView({ block: "nearest" });
    byId("space").focus({ preventScroll: true });
  }

  goTo(t) {
    this.select(Subjects.fromTime(t));
  }

  stepOperation(step) {
    const { operations } = this;
    const current = operations.findIndex(({ index }) => index === this.inspector.subject?.operation?.index);
    const next = current < 0 ? Axis.lowerBound(operations, ({ t }) => t, this.view().from) : current + step;
    if (operations[next]) this.select(Subjects.fromOperation(operations[next]));
  }

  requestDraw() {
    if (!this.isDrawPending) requestAnimationFrame(() => this.draw());
    this.isDrawPending = true;
  }

  draw() {
    this.isDrawPending = false;
    const style = getComputedStyle(document.documentElement);
    for (const name of COLOURS) this.ink[name] = style.getPropertyValue(`--${name}`).trim();
    for (const chart of this.charts) chart.draw();
    this.logs.show(this.inspector.selectedTime ?? Infinity, this.story.command_run);
    this.address.requestWrite();
  }
}

// The logs are beside the run's own report only, and a frame has no access to them.
if (window.top !== window || !/\/report(\.html)?$/.test(location.pathname)) byId("logs")?.remove();

window.raftmonStory = new StoryPage(JSON.parse(byId("story").textContent));
