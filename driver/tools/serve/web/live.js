// A live run's page: polls the present for the picture and the past for the charts, and sends what the user clicks.
"use strict";
/* global ClusterMenu, ClusterPicture, byId, formatCount, formatFigure, makeElement, nameStart, setText */

const FOLLOWED_S = 20;
const CLUSTER_POLL_MS = 400;
const LONGEST_CLUSTER_PAUSE_MS = 1000; // the recorder decodes at once only for 2 s after a request
const STORY_POLL_MS = 1000;
const ATTENTION_MS = 15000; // after a click, or a change of the leadership
const NOTABLE_LAG_S = 3;
const OPERATIONS = { Start: "start", Resume: "start", Release: "release", Remove: "remove" };
const STAGE_WORDS = {
  starting: "● live, no workload yet", working: "● live", ending: "● recovery and final reads",
  checking: "■ the run has stopped, and has no verdict yet", over: "■ the run is over",
};

async function fetchJson(address) {
  const response = await fetch(address);
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

/** One line on who leads. A leader is of no use without a majority that it can reach. */
function describeLeadership(picture) {
  const { leader } = picture;
  const nodes = [...picture.nodes.values()];
  if (!nodes.length) return { text: "This run has no nodes", style: "" };
  if (!leader && nodes.some(({ role }) => role === "unknown")) return { text: "No leader is known", style: "" };
  if (!leader) return { text: "No leader", style: "invalid" };

  const text = leader.term ? `${leader.name} leads term ${leader.term}` : `${leader.name} leads`;
  const lost = nodes.filter((node) => node !== leader && (node.halt || picture.getLinks(leader.name, node.name).some((link) => link.is_cut)));
  const absent = nodes.filter((node) => node.absence && !lost.includes(node));
  const without = lost.length ? `, without ${lost.map(({ name }) => name).join(", ")}` : "";
  return {
    text: [text + without, ...absent.map(({ name, absence }) => `${name} ${absence}`)].join("; "),
    style: 2 * (lost.length + absent.length) >= nodes.length ? "invalid" : "",
  };
}

class LivePage {
  constructor(storyPage) {
    this.storyPage = storyPage;
    this.picture = new ClusterPicture((names, button) => this.menu.open(names, button));
    this.menu = new ClusterMenu(this.picture, (operation, argument) => this.control(operation, argument));
    this.cluster = null;
    this.changedAt = -Infinity;
    this.lag = "";
    this.isAdding = false;
    this.listen();
    this.follow();
    this.poll(() => this.loadCluster(), CLUSTER_POLL_MS, LONGEST_CLUSTER_PAUSE_MS);
    this.poll(() => this.loadStory(), STORY_POLL_MS, Infinity);
  }

  listen() {
    for (const id of ["heal", "finish"]) byId(id).addEventListener("click", () => this.control(id));
    byId("follow").addEventListener("click", () => {
      this.storyPage.inspector.select(null); // a selection keeps the list at its time
      this.follow();
    });
    byId("paused").addEventListener("change", ({ target }) => this.control(target.checked ? "pause" : "resume"));
    byId("rule-form").addEventListener("submit", async (event) => {
      event.preventDefault();
      if (this.isAdding) return; // a double click
      this.isAdding = true;
      if (await this.control("add", byId("rule").value)) byId("rule").value = "";
      this.isAdding = false;
    });
    byId("deliver").addEventListener("click", () => {
      const { chosen } = this.storyPage.inspector;
      if (chosen) this.control("deliver", chosen.id, byId("delivered"));
      else setText(byId("delivered"), "select a message in the list first");
    });
  }

  follow() {
    this.storyPage.followedSpan = FOLLOWED_S;
    this.storyPage.requestDraw();
  }

  /** Send a request, show its result, and return whether it succeeded. */
  async control(operation, argument, output = byId("said")) {
    this.changedAt = performance.now();
    try {
      const response = await fetch("control", {
        method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify({ operation, argument }),
      });
      const { result, error } = await response.json();
      if (!response.ok) throw new Error(error);
      Object.assign(output, { className: "hint", textContent: result });
      return true;
    } catch (error) {
      Object.assign(output, { className: "invalid", textContent: error.message });
      return false;
    }
  }

  /** Call `load` until it returns false. The run needs the processors, so a slow load is followed by a long pause. */
  async poll(load, leastPauseMs, mostPauseMs) {
    const began = performance.now();
    try {
      if (!(await load())) return;
    } catch (error) {
      this.showStage("lost", `■ no answer from raftmon (${error.message}): see the terminal`);
      this.showRights({ mayChange: false, mayKill: false });
    }
    const ended = performance.now();
    const wait = () => {
      const isWatched = performance.now() - this.changedAt < ATTENTION_MS;
      const pauseMs = Math.min((isWatched ? 1 : 4) * (ended - began), mostPauseMs);
      if (performance.now() - ended >= pauseMs) this.poll(load, leastPauseMs, mostPauseMs);
      else setTimeout(wait, CLUSTER_POLL_MS);
    };
    setTimeout(wait, leastPauseMs);
  }

  async loadCluster() {
    const cluster = await fetchJson("cluster");
    const { stage } = cluster;
    if (stage === "over" && this.cluster) location.replace(byId("over").href);
    this.cluster = cluster;

    this.picture.show(cluster);
    const { text, style } = describeLeadership(this.picture);
    if (text !== byId("leadership").textContent) this.changedAt = performance.now(); // the charts should catch up
    setText(byId("leadership"), text);
    byId("leadership").className = style;
    setText(byId("note"), cluster.note || this.lag);
    setText(byId("invitation"), cluster.links.length ? "Click a node or a link." : "Click the node.");
    byId("scale").hidden = !cluster.links.length;
    byId("paused").checked = cluster.are_rules_paused;
    this.showStage(stage, STAGE_WORDS[stage]);
    this.showRights({ mayChange: cluster.has_monitor && stage !== "ending", mayKill: stage === "working" });
    this.showRules(cluster);
    return stage !== "over";
  }

  async loadStory() {
    const nowS = this.cluster?.stage === "working" ? this.cluster.at_s : 0;
    const { story, live } = await fetchJson("state");
    if (live) story.end = Math.max(story.end, nowS);
    const lagS = story.end - (story.recorded ?? story.end);
    this.lag = lagS < NOTABLE_LAG_S ? "" : `The newest decoded message is ${lagS.toFixed(0)} s old.`;
    this.storyPage.setStory(story);
    await window.raftmonFilter.reload();
    const { address } = this.storyPage;
    if (address.opening === null) await address.restore();
    return live;
  }

  showStage(stage, text) {
    const isWorking = stage === "working";
    byId("stage").dataset.stage = stage;
    setText(byId("stage"), text);
    setText(byId("clock"), isWorking ? `${Math.max(this.cluster.at_s, 0).toFixed(0)} of ${this.cluster.duration_s} s` : "");
    byId("finish").hidden = !isWorking || !this.cluster.can_finish;
    byId("over").hidden = !["checking", "over"].includes(stage);
    byId("cluster").classList.toggle("stale", ["checking", "over", "lost"].includes(stage));
  }

  showRights(rights) {
    byId("controls").disabled = byId("deliver").disabled = byId("invitation").hidden = !rights.mayChange;
    this.menu.refresh(rights);
  }

  /** List faults, halted nodes and rules. The items stay while only texts change, so that no button loses the focus. */
  showRules({ faults, nodes, rules }) {
    const halts = nodes.filter((node) => node.can_start).map((node) => ({ name: node.name, text: node.halt, is_active: true, verbs: [nameStart(node)] }));
    const entries = [...faults, ...halts, ...rules.map((rule) => ({ ...rule, verbs: rule.held ? ["Release", "Remove"] : ["Remove"] }))];
    const list = byId("rules");
    const shape = JSON.stringify(entries.map(({ name, verbs }) => [name, verbs]));
    if (list.dataset.shape !== shape) {
      if (list.contains(document.activeElement)) list.focus();
      list.replaceChildren(...entries.map((entry) => this.makeRuleItem(entry)));
      list.dataset.shape = shape;
    }

    entries.forEach(({ text, hits, held, is_active: isActive }, n) => {
      const item = list.children[n];
      item.classList.toggle("active", isActive);
      setText(item.querySelector("code"), text);
      let count = "";
      if (hits !== undefined) count = isActive ? formatCount(hits, "hit") : "not in force";
      setText(item.querySelector(".hint"), held ? `holds ${formatFigure(held)}` : count);
    });
  }

  makeRuleItem({ name, verbs = [] }) {
    const item = makeElement("li", "");
    item.appendChild(makeElement("div", "")).append(makeElement("b", "", name), " ", makeElement("span", "hint"), makeElement("code", ""));
    for (const verb of verbs) {
      const button = Object.assign(makeElement("button", "", verb), { type: "button", ariaLabel: `${verb} ${name}` });
      button.addEventListener("click", () => this.control(OPERATIONS[verb], name));
      item.append(button);
    }
    return item;
  }
}

window.raftmonLive = new LivePage(window.raftmonStory);
