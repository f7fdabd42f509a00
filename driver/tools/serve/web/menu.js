// The menu that opens on a node or a link of the live picture (cluster.js).
"use strict";
/* global byId, formatFigure, makeElement, nameLink, setText */

const MENU_GAP = 10;
const nameStart = (node) => (node.role === "paused" ? "Resume" : "Start");

/** `control(operation, argument)` sends a request of live_controls.py. */
class ClusterMenu {
  constructor(picture, control) {
    this.picture = picture;
    this.control = control;
    this.element = byId("menu");
    this.opener = null;
    this.names = [];
    this.rights = { mayChange: false, mayKill: false };

    document.addEventListener("keydown", ({ key }) => key === "Escape" && this.close()?.focus());
    for (const type of ["pointerdown", "focusin"])
      document.addEventListener(type, ({ target }) => this.element.contains(target) || this.close());
  }

  open(names, opener) {
    this.close();
    this.names = names;
    this.opener = opener;
    opener.ariaExpanded = "true";
    byId("menu-rows").replaceChildren(...this.describe().rows.map((row) => this.makeRow(row)));
    this.refresh(this.rights);
    this.element.hidden = false;
    this.place();
    (this.element.querySelector("button:enabled") ?? this.element).focus();
  }

  /** Close the menu, and return the button that had opened it. */
  close() {
    const { opener } = this;
    if (opener) opener.ariaExpanded = "false";
    this.opener = null;
    this.element.hidden = true;
    return opener;
  }

  /** Put the menu on the outer side of its opener, where it hides least of the picture. Without room, put it below. */
  place() {
    const frame = byId("cluster").getBoundingClientRect();
    const { left, right, bottom } = this.opener.getBoundingClientRect();
    const { style, offsetWidth: width, offsetHeight: height } = this.element;
    const lastX = document.documentElement.clientWidth - width - MENU_GAP;
    const isOnTheLeft = right < (frame.left + frame.right) / 2;
    let x = isOnTheLeft ? left - width - MENU_GAP : right + MENU_GAP;
    let y = Math.max(bottom - height + 2 * MENU_GAP, frame.top + 4 * MENU_GAP);
    if (x < 0 || x > lastX) {
      x = Math.max(Math.min((left + right - width) / 2, lastX), frame.left);
      y = bottom + MENU_GAP;
    }
    style.left = `${x - frame.left}px`;
    style.top = `${y - frame.top}px`;
  }

  makeRow({ subject, actions }) {
    const row = makeElement("div", "");
    row.append(makeElement("span", ""));
    for (const { verb, send } of actions) {
      const button = Object.assign(makeElement("button", "", verb), { type: "button", ariaLabel: `${verb} ${subject}` });
      button.addEventListener("click", () => {
        this.close().focus();
        send();
      });
      row.append(button);
    }
    return row;
  }

  /** Bring the texts and the enabled buttons up to date. */
  refresh(rights) {
    this.rights = rights;
    if (!this.opener) return;
    const { title, rows, notes } = this.describe();
    setText(byId("menu-title"), title);
    setText(byId("menu-note"), [...new Set(notes)].join("\n"));
    byId("menu-delay").hidden = !this.picture.links.size;
    rows.forEach(({ text, actions }, n) => {
      const [label, ...buttons] = byId("menu-rows").children[n].children;
      setText(label, text);
      for (const [position, button] of buttons.entries()) button.disabled = !rights.mayChange || !actions[position].isPossible;
    });
  }

  describe() {
    return this.names.length === 1 ? this.describeNode(...this.names) : this.describePair(...this.names);
  }

  describeNode(name) {
    const node = this.picture.nodes.get(name);
    const { mayKill } = this.rights;
    const actions = [
      { verb: "Kill", isPossible: mayKill && node.role !== "down", send: () => this.control("kill", name) },
      { verb: "Fail host", isPossible: mayKill && node.role !== "down", send: () => this.control("fail_host", name) },
      { verb: nameStart(node), isPossible: mayKill && node.can_start, send: () => this.control("start", name) },
    ];
    const rows = [{ text: "process", subject: name, actions }];
    const links = [...this.picture.links.values()].filter(({ source, target }) => source === name || target === name);
    if (links.length) rows.push({ text: "all its links", subject: `all links of ${name}`, actions: this.listLinkActions(links) });

    const notes = [];
    if (node.halt) notes.push(`${name} ${node.halt}.`);
    if (node.halt && !node.can_start) notes.push(`You can ${nameStart(node).toLowerCase()} only the nodes that you have halted.`);
    if (!mayKill) notes.push("You can kill a node while the clients of raftmon run work.");
    return { title: `Node ${name}`, rows, notes };
  }

  describePair(one, other) {
    const links = this.picture.getLinks(one, other);
    const directions = links.map((link) => ({
      text: `${link.source} → ${link.target} · ${formatFigure(link.rate)}/s`,
      subject: `${link.source} to ${link.target}`,
      actions: this.listLinkActions([link]),
    }));
    const rows = [{ text: "both ways", subject: "both ways", actions: this.listLinkActions(links) }, ...directions];
    return { title: `Link between ${one} and ${other}`, rows, notes: links.flatMap((link) => link.rules) };
  }

  listLinkActions(links) {
    const isOpen = links.some((link) => !link.is_cut);
    const argument = { links: links.map(nameLink) };
    return [
      { verb: "Cut", isPossible: isOpen, send: () => this.control("cut", argument) },
      { verb: "Delay", isPossible: isOpen, send: () => this.control("delay", { ...argument, ms: Number(byId("delay").value) }) },
      { verb: "Heal", isPossible: links.some((link) => link.can_heal), send: () => this.control("heal_links", argument) },
    ];
  }
}

if (typeof module !== "undefined") module.exports = { ClusterMenu };
