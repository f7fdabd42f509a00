// A live run's page: asks again and again for what is new, and sends what the buttons say to the monitor.
"use strict";

(() => {
  const element = (id) => document.getElementById(id);
  const here = location.pathname.replace(/\/live$/, "");
  const say = (text) => { element("said").textContent = text; };

  const POLL_MS = 1500; // the recorder decodes at once only for 2 s after a request
  const FOLLOW_MS = 15000; // after a click
  const RESULTS = {
    add: (name) => `rule ${name} is added`,
    remove: (_, name) => `rule ${name} is removed`,
    start: (_, name) => `${name} is starting`,
    heal: (count) => `healed: ${count} ${count === 1 ? "rule" : "rules"} removed`,
    release: (messages) => (messages.length ? "one message is released" : "no message is held"),
    deliver: ({ to, text }) => `delivered again to ${to}: ${text}`,
    pause: () => "the rules are paused",
    resume: () => "the rules are active",
  };
  let clickedAt = -Infinity;
  let nextPoll = null; // null during a poll

  async function control(operation, argument) {
    try {
      const answer = await fetch(`${here}/control`, {
        method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify({ operation, argument }),
      });
      const found = await answer.json();
      say(answer.ok ? RESULTS[operation](found.result, argument) : found.error);
    } catch (error) {
      say(`no answer: ${error.message}`);
    }
    clickedAt = performance.now();
    if (nextPoll !== null) poll();
  }

  const node = () => element("node").value;
  const others = () => [...element("node").options].map((one) => one.value).filter((name) => name !== node()).join(",");
  const actions = {
    cut: async () => {
      await control("add", `web-cut-out: ${node()}->${others()} drop`);
      await control("add", `web-cut-in: ${others()}->${node()} drop`);
    },
    slow: () => control("add", `web-slow: ${node()}->${others()} delay 50ms`),
    kill: () => control("add", `web-kill-${Date.now() % 100000}: ${node()}->${others()} kill ${node()}`),
    start: () => control("start", node()),
    hold: () => control("add", "web-hold: MsgVote hold"),
    release: () => control("release", "web-hold"),
    heal: () => control("heal"),
    pause: () => control("pause"),
    resume: () => control("resume"),
    add: () => control("add", element("rule").value),
    deliver: () => {
      const chosen = window.raftmonStory.inspector.chosen;
      if (chosen) control("deliver", chosen.id);
      else say("select a message in the list first");
    },
  };
  for (const button of document.querySelectorAll("[data-do]"))
    button.addEventListener("click", () => actions[button.dataset.do]());

  function lines(id, texts) {
    element(id).replaceChildren(...texts.map((text) => {
      const item = document.createElement("li");
      item.textContent = text;
      return item;
    }));
  }

  let before = null;
  function status(state) {
    const stats = state.stats;
    if (stats) {
      const now = performance.now();
      const rate = (link) => Math.round((Math.max(0, stats.links[link] - (before.links[link] || 0)) * 1000) / (now - before.at));
      lines("links", Object.keys(stats.links).filter((link) => stats.links[link]).map((link) => `${link}: ${before ? rate(link) : "…"}`));
      before = { links: stats.links, at: now };
    }
    showRules(state.rules || [], stats);
  }

  /** List the rules. Their buttons stay in place while only the counts change, so that none loses a click or the focus. */
  function showRules(rules, stats) {
    const list = element("rules");
    const names = JSON.stringify(rules.map(({ name }) => name));
    if (list.dataset.names !== names) list.replaceChildren(...rules.map(makeRuleItem));
    list.dataset.names = names;
    rules.forEach(({ name, match, action }, n) => {
      const count = stats?.rules[name];
      list.children[n].firstChild.textContent = `${name}: ${match || ""} ${action || ""}${count ? ` (acted on ${count.hits})` : ""} `;
    });
  }

  function makeRuleItem({ name }) {
    const button = Object.assign(document.createElement("button"), { type: "button", textContent: "remove", ariaLabel: `remove ${name}` });
    button.addEventListener("click", () => control("remove", name));
    const item = document.createElement("li");
    item.append(document.createElement("span"), button);
    return item;
  }

  async function poll() {
    clearTimeout(nextPoll);
    nextPoll = null;
    let wait = POLL_MS;
    try {
      const began = performance.now();
      const answer = await fetch(`${here}/state`);
      if (!answer.ok) throw new Error(`the server answered ${answer.status}`);
      const state = await answer.json();
      const { story } = state;
      if (state.live) story.recorded = story.rates?.stop ?? null;
      window.raftmonStory.setStory(story);
      await window.raftmonFilter.reload();
      status(state);
      const behind = (story.recorded ?? null) === null ? 0 : story.end - story.recorded;
      const late = behind < 2 ? "" : `; the newest message is of ${story.recorded.toFixed(1)} s, ${behind.toFixed(0)} s ago`;
      element("live-word").textContent = state.live ? `● live${late}` : "■ the run is over";
      element("over").hidden = state.live;
      if (!state.live) return;
      // Unless its reader waits for the effect of a click, a page takes at most a fifth of a processor.
      wait = began - clickedAt < FOLLOW_MS ? POLL_MS / 3 : Math.max(wait, 4 * (performance.now() - began));
    } catch (error) {
      say(`no answer: ${error.message}`);
    }
    nextPoll = setTimeout(poll, wait);
  }
  poll();
})();
