// Keeps what a reader has zoomed, filtered and selected in the page's address, so that a reload or a link shows it again.
// For example: #from=7.5&to=9.25&kind=MsgVote&event=n2+wins+term+3&t=8.01&list=8.0093
"use strict";
/* global FILTERS, Subjects, byId */

const CHECKBOXES = ["troubled", "fold", "only"];
const WRITING_PAUSE_MS = 200; // browsers limit how often a page may change its address

class ViewAddress {
  constructor(page) {
    this.page = page;
    this.given = location.hash.slice(1);
    this.opening = null; // the view of a page without a fragment; null until the page is loaded
    this.written = this.given;
    this.isPending = false;
    window.addEventListener("hashchange", () => this.take(location.hash.slice(1)));
    window.addEventListener("message", ({ source, data }) => source === window.parent && typeof data.fragment === "string" && this.take(data.fragment));
  }

  /** Take a fragment from the address bar, or from the page of the store that frames this one (frame.js). */
  take(fragment) {
    this.written = fragment;
    this.given = fragment || (this.opening ?? ""); // Back leads to an address without a fragment
    if (this.opening !== null) this.restore();
  }

  /** Show the view of the address that the reader gave. A page calls this when it has its data. */
  async restore() {
    const isOpening = this.opening === null;
    this.opening ??= this.describe();
    const fields = new URLSearchParams(this.given);
    if (isOpening && !fields.size) return;
    const { page } = this;
    const { inspector } = page;
    const [from, to, listed] = ["from", "to", "list"].map((name) => parseFloat(fields.get(name)));

    const subject = this.findSubject(fields);
    if (this.given === this.opening) inspector.select(page.chooseOpening());
    else if (subject) await page.select(subject);
    else inspector.select(null);
    for (const id of Object.values(FILTERS)) byId(id).value = fields.get(id) ?? "";
    for (const id of CHECKBOXES) byId(id).checked = fields.has(id) ? fields.get(id) === "1" : byId(id).defaultChecked;
    byId("more").open = fields.has("more");
    if (from < to) page.setView({ from, span: to - from });
    else if (!page.followedSpan) page.setView(page.limits);

    const message = inspector.table.columns.id.indexOf(parseInt(fields.get("message"), 10));
    if (message >= 0) inspector.showRow(message);
    inspector.refresh();
    if (!Number.isNaN(listed)) inspector.diagram.scrollTo(inspector.diagram.findTime(listed));
  }

  findSubject(fields) {
    const { operations, moments } = this.page;
    const operation = operations.find(({ index }) => String(index) === fields.get("operation"));
    if (operation) return Subjects.fromOperation(operation);
    const [title, t] = [fields.get("event"), parseFloat(fields.get("t"))];
    if (Number.isNaN(t)) return null;
    return moments.find((each) => each.title === title && each.t === t) ?? Subjects.fromTime(t);
  }

  /** Return the fragment of the present view. */
  describe() {
    const { inspector, zoomedView, followedSpan, moments } = this.page;
    const { subject, chosen, diagram } = inspector;
    const fields = new URLSearchParams();
    const setTime = (name, seconds) => fields.set(name, Number(seconds.toFixed(6)));
    if (zoomedView && !followedSpan) {
      setTime("from", zoomedView.from);
      setTime("to", zoomedView.from + zoomedView.span);
    }
    for (const id of Object.values(FILTERS)) if (byId(id).value) fields.set(id, byId(id).value);
    for (const id of CHECKBOXES) if (byId(id).checked !== byId(id).defaultChecked) fields.set(id, Number(byId(id).checked));
    if (byId("more").open) fields.set("more", 1);

    if (subject?.operation) fields.set("operation", subject.operation.index);
    else if (subject) {
      if (moments.some(({ title }) => title === subject.title)) fields.set("event", subject.title);
      fields.set("t", subject.t);
    }
    if (chosen) fields.set("message", chosen.id);
    const period = diagram.getPeriod();
    if (period && !(this.page.isLive && inspector.isAtEnd)) setTime("list", period.from);
    return fields.toString();
  }

  requestWrite() {
    if (this.opening === null || this.isPending) return;
    this.isPending = true;
    setTimeout(() => this.write(), WRITING_PAUSE_MS);
  }

  write() {
    this.isPending = false;
    const view = this.describe();
    const fragment = view === this.opening ? "" : view;
    if (fragment === this.written) return;
    this.written = fragment;
    history.replaceState(null, "", location.href.split("#")[0] + (fragment && `#${fragment}`));
    if (window.parent !== window) window.parent.postMessage({ fragment }, "*");
  }
}

if (typeof module !== "undefined") module.exports = { ViewAddress };
