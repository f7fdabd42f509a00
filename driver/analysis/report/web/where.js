// What the pages of raftmon serve ask their server for: the messages that match a filter, and the trace of an operation.
"use strict";
/* global Subjects, byId */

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
    if (byId("where").value) this.submit();
  }

  submit() {
    const where = byId("where").value.trim();
    this.queue = this.queue.then(async () => {
      if (!(await this.load(where))) return;
      byId("where-error").hidden = true;
      history.replaceState(null, "", where ? `?${new URLSearchParams({ where })}` : location.pathname);
    });
  }

  /** Load the newest messages of a live run. */
  reload() {
    this.queue = this.queue.then(() => this.load(this.where, { follow: true }));
    return this.queue;
  }

  /** Select an operation again, with its trace. If the server has none, the page keeps naming the command. */
  async loadTrace(subject) {
    const { operation } = subject;
    const response = await fetch(`trace/${operation.index}`).catch(() => null);
    if (!response?.ok) return;
    operation.trace = await response.json();
    if (this.page.inspector.subject === subject) this.page.select(Subjects.fromOperation(operation));
  }

  async load(where, options) {
    try {
      const response = await fetch(`messages.json?${new URLSearchParams({ where })}`);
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
