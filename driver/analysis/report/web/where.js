// The filter language on the pages of raftmon serve. The server parses a filter, and sends the messages that match.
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
