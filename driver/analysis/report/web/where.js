// What the pages of raftmon serve ask their server for: the messages that match a filter, and the trace of an operation.
"use strict";
/* global byId */

class ServerFilter {
  constructor(page) {
    this.page = page;
    this.where = ""; // the last filter that the server accepted
    this.queue = page.ready; // requests run in order, so that an old response never replaces a newer response

    byId("where-form").addEventListener("submit", (event) => {
      event.preventDefault();
      this.submit();
    });
    byId("where").value = new URLSearchParams(location.search).get("where") ?? "";
    if (!byId("where").value) return;
    this.submit();
    if (!page.isLive) this.queue.then(() => page.address.restore()); // another filter clears the selection
  }

  submit() {
    const where = byId("where").value.trim();
    this.queue = this.queue.then(async () => {
      if (!(await this.load(where))) return;
      byId("where-error").hidden = true;
      history.replaceState(null, "", (where ? `?${new URLSearchParams({ where })}` : location.pathname) + location.hash);
    });
  }

  /** Load the messages of a live run again. */
  reload() {
    this.queue = this.queue.then(() => this.load(this.where, { follow: true }));
    return this.queue;
  }

  /** Select a subject again among the messages of its time, which the excerpt of a live run may lack. */
  async loadAround(subject) {
    const { inspector } = this.page;
    if (!inspector.table.isExcerpt) return;
    await this.reload();
    if (inspector.subject?.t === subject.t) inspector.select(inspector.subject);
  }

  async loadTrace(index) {
    const response = await fetch(`trace/${index}`).catch(() => null);
    if (response?.ok) this.page.addTrace({ index, trace: await response.json() });
  }

  async load(where, options) {
    const { subject, chosen } = this.page.inspector;
    const query = new URLSearchParams({ where });
    if (where === this.where && (subject ?? chosen)) query.set("at", Math.max((subject ?? chosen).t, 0).toFixed(3));
    try {
      const response = await fetch(`messages.json?${query}`);
      const body = await response.json();
      if (!response.ok) throw new Error(body.error);
      await this.page.setMessages(body, options);
      this.where = where;
      return true;
    } catch (error) {
      byId("where-error").textContent = error.message;
      byId("where-error").hidden = false;
      return false;
    }
  }
}

window.raftmonFilter = new ServerFilter(window.raftmonStory);
