// The picture of a live cluster: a card for each node on a ring, and for each pair two wires and a label.
// Elements are updated in place, so that none loses a click or the focus.
"use strict";
/* global byId, formatDuration, makeElement */

const CARD = { width: 136, height: 72 };
const MAX_LABELLED_NODES = 5; // a larger cluster has labels only on the links of one node
const MIN_ZOOM = 0.54; // below this, the picture scrolls
const RATE_WINDOW_S = 1.5;
const BUSY_SHARE = 0.2; // of the busiest link's packets; health probes stay below it
const ROOM_FOR_LABELS = 640; // pixels; with less, the labels of more than three nodes are short
const WIRE_OFFSET = 5;
const ROLE_WORDS = { leader: "★ leader", down: "✕ down", superseded: "old leader", unknown: "role?", silent: "no answer" };

const nameLink = ({ source, target }) => `${source}->${target}`;
const formatFigure = (value) => value?.toLocaleString("en") ?? "–";

/** Change a text only if it differs, so that a screen reader does not repeat it. */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function addShape(parent, tag, className) {
  const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
  shape.setAttribute("class", className);
  return parent.appendChild(shape);
}

/** The size of the picture and the centres of `count` nodes, for `room` pixels of width. */
function layOutRing(count, room) {
  const isCrowded = count > MAX_LABELLED_NODES;
  const [leastWidth, mostWidth] = isCrowded ? [count * 50 + 170, count * 60 + 420] : [count > 3 ? 540 : 460, count > 3 ? 820 : 600];
  const width = Math.min(Math.max(room, leastWidth), mostWidth);
  const height = isCrowded ? count * 42 + 180 : [200, 200, 200, 320, 380, 440][count];

  const firstAngle = count % 2 ? 0 : -Math.PI / count;
  const angles = Array.from({ length: count }, (_, n) => firstAngle + (2 * Math.PI * n) / count);
  const stretch = (values, size, card) => {
    const [least, most] = [Math.min(...values), Math.max(...values)];
    const margin = card / 2 + 8;
    return values.map((value) => (most - least < 0.01 ? size / 2 : margin + ((value - least) / (most - least)) * (size - 2 * margin)));
  };
  const xs = stretch(angles.map(Math.sin), width, CARD.width);
  const ys = stretch(angles.map((angle) => -Math.cos(angle)), height, CARD.height);
  return { width, height, centres: xs.map((x, n) => ({ x, y: ys[n] })) };
}

/** The paths of a wire from the edge of one card to that of another, `offset` pixels to the right of the direct line. */
function traceWire(from, to, offset) {
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const [dx, dy] = [(to.x - from.x) / length, (to.y - from.y) / length];
  const inset = Math.min((CARD.width / 2 + 8) / Math.abs(dx), (CARD.height / 2 + 8) / Math.abs(dy));
  const at = (along, aside = 0) => `${from.x + dx * along - dy * (offset + aside)} ${from.y + dy * along + dx * (offset + aside)}`;
  const tip = length - inset;
  return { line: `M${at(inset)}L${at(tip - 9)}`, arrow: `M${at(tip)}L${at(tip - 10, 4.5)}L${at(tip - 10, -4.5)}z` };
}

/** What rules do to a directed link, each in a few words. */
function listEffects({ is_cut: isCut, delay_ms: delayMs, effects }) {
  if (isCut) return ["✕ cut"];
  return [...(delayMs ? [formatDuration(delayMs < 5 ? delayMs : Math.round(delayMs))] : []), ...new Set(effects)];
}

/** The lines of a pair's label: the rules of only one direction, those of both, and its traffic. */
function listLabelLines(links) {
  const effects = links.map(listEffects);
  const shared = effects[0].filter((effect) => effects[1].includes(effect));
  const oneWay = links.flatMap(({ source, target }, n) =>
    effects[n].filter((effect) => !shared.includes(effect)).map((effect) => `${source}→${target} ${effect}`));
  const traffic = links.every((link) => link.is_cut) ? [] : [`${formatFigure(links[0].rate + links[1].rate)}/s`];
  return [...oneWay, ...shared, ...traffic];
}

function classifyWire(link, isDead, busyRate) {
  if (link.is_cut) return "cut";
  if (isDead) return "dead";
  if (link.rate > busyRate) return link.is_disturbed ? "disturbed busy" : "busy";
  return link.is_disturbed ? "disturbed" : "quiet";
}

/** `onChoose(names, button)` gets the one node or the two nodes of what was clicked. */
class ClusterPicture {
  constructor(onChoose) {
    this.onChoose = onChoose;
    this.cards = new Map();
    this.pairs = [];
    this.nodes = new Map();
    this.links = new Map();
    this.hasShortLabels = false;
    this.samples = []; // the last states, for rates
    this.centre = null; // the node whose links have labels in a large cluster; null: the leader
    window.addEventListener("resize", () => this.layOut());
  }

  /** Show a state from live_state.py. */
  show(cluster) {
    const names = cluster.nodes.map(({ name }) => name);
    if (String(names) !== String([...this.cards.keys()])) this.build(names);
    this.nodes = new Map(cluster.nodes.map((node) => [node.name, node]));
    this.links = new Map(this.addRates(cluster).map((link) => [nameLink(link), link]));
    for (const node of cluster.nodes) this.showNode(node);
    const busyRate = BUSY_SHARE * Math.max(...[...this.links.values()].map(({ rate }) => rate));
    for (const pair of this.pairs) this.showPair(pair, busyRate);
    this.chooseLabels();
  }

  /** The node that leads the highest term, if any. */
  get leader() {
    return [...this.nodes.values()].filter(({ role }) => role === "leader").sort((a, b) => b.term - a.term)[0];
  }

  /** Both directions between two nodes. */
  getLinks(one, other) {
    return [this.links.get(`${one}->${other}`), this.links.get(`${other}->${one}`)];
  }

  addRates(cluster) {
    const isComparable = (sample) => sample.has_monitor && sample.at_s < cluster.at_s && sample.links.length === cluster.links.length;
    this.samples = [...this.samples.filter(isComparable), cluster];
    while (this.samples.length > 2 && cluster.at_s - this.samples[1].at_s > RATE_WINDOW_S) this.samples.shift();
    const [first] = this.samples;
    return cluster.links.map((link, n) => {
      const packets = link.is_cut ? 0 : Math.max(link.packets - first.links[n].packets, 0);
      return { ...link, rate: packets && Math.round(packets / (cluster.at_s - first.at_s)) };
    });
  }

  build(names) {
    byId("wires").replaceChildren();
    byId("picture").replaceChildren(byId("wires"));
    byId("picture").classList.toggle("crowded", names.length > MAX_LABELLED_NODES);
    this.cards = new Map(names.map((name) => [name, this.addCard(name)]));
    this.pairs = names.flatMap((one, n) => names.slice(n + 1).map((other) => this.addPair([one, other])));
    this.layOut();
  }

  addButton(className, names) {
    const button = Object.assign(makeElement("button", className), { type: "button", ariaHasPopup: "dialog", ariaExpanded: "false" });
    button.dataset.names = names.join(" ");
    button.addEventListener("click", () => {
      if (!names.includes(this.centre ?? this.leader?.name)) [this.centre] = names;
      this.chooseLabels();
      this.onChoose(names, button);
    });
    return byId("picture").appendChild(button);
  }

  addCard(name) {
    const card = this.addButton("node", [name]);
    const head = makeElement("span", "head");
    head.append(makeElement("b", "", name), makeElement("span", "role"));
    card.append(head, ...["term", "commit"].flatMap((field) => [makeElement("span", "", field), makeElement("span", `value ${field}`)]));
    return card;
  }

  addPair(names) {
    const label = this.addButton("pill", names);
    const group = addShape(byId("wires"), "g", "pair");
    const target = addShape(group, "path", "target");
    const wires = names.map(() => addShape(group, "g", "wire"));
    for (const wire of wires) for (const part of ["track", "flow", "arrow"]) addShape(wire, "path", part);
    group.addEventListener("click", () => label.click());
    return { names, label, group, target, wires };
  }

  layOut() {
    const room = byId("viewport").clientWidth;
    this.hasShortLabels = this.cards.size > 3 && room < ROOM_FOR_LABELS;
    const { width, height, centres } = layOutRing(this.cards.size, room);
    Object.assign(byId("picture").style, { width: `${width}px`, height: `${height}px`, zoom: Math.min(Math.max(room / width, MIN_ZOOM), 1) });
    const place = (element, { x, y }) => Object.assign(element.style, { left: `${x}px`, top: `${y}px` });
    const names = [...this.cards.keys()];
    for (const [n, name] of names.entries()) place(this.cards.get(name), centres[n]);

    for (const pair of this.pairs) {
      const positions = pair.names.map((name) => names.indexOf(name));
      const [one, other] = positions.map((n) => centres[n]);
      const share = names.length === 4 && positions[1] - positions[0] === 2 ? 0.33 : 0.5; // diagonals cross in the middle
      place(pair.label, { x: one.x + (other.x - one.x) * share, y: one.y + (other.y - one.y) * share });
      pair.target.setAttribute("d", `M${one.x} ${one.y}L${other.x} ${other.y}`);
      [traceWire(one, other, WIRE_OFFSET), traceWire(other, one, WIRE_OFFSET)].forEach(({ line, arrow }, n) => {
        for (const path of pair.wires[n].children) path.setAttribute("d", path.matches(".arrow") ? arrow : line);
      });
    }
  }

  showNode({ name, role, term, commit, halt }) {
    const card = this.cards.get(name);
    card.dataset.role = role;
    card.classList.toggle("halted", Boolean(halt));
    setText(card.querySelector(".role"), ROLE_WORDS[role] ?? role);
    setText(card.querySelector(".term"), formatFigure(term));
    setText(card.querySelector(".commit"), formatFigure(commit));
  }

  showPair({ names, label, wires }, busyRate) {
    const links = this.getLinks(...names);
    const isDead = names.some((name) => this.nodes.get(name).role === "down");
    links.forEach((link, n) => {
      wires[n].setAttribute("class", `wire ${classifyWire(link, isDead, busyRate)}`);
      wires[n].style.setProperty("--weight", `${Math.max(Math.log10(link.rate + 1) * 1.3, 1.4).toFixed(1)}px`);
    });
    const lines = listLabelLines(links);
    const isCut = links.some((link) => link.is_cut);
    const shortText = isCut ? "✕ cut" : lines.at(-1);
    setText(label, this.hasShortLabels ? shortText : lines.join("\n"));
    label.ariaLabel = `link between ${names.join(" and ")}: ${lines.join(" ")}`;
    label.classList.toggle("cut", isCut);
    label.classList.toggle("disturbed", links.some((link) => link.is_disturbed));
  }

  chooseLabels() {
    const centre = this.centre ?? this.leader?.name;
    for (const { names, label, group } of this.pairs) {
      const isInUse = label === document.activeElement || label.ariaExpanded === "true";
      label.hidden = this.cards.size > MAX_LABELLED_NODES && !names.includes(centre) && !isInUse;
      group.classList.toggle("near", !label.hidden);
    }
  }
}

if (typeof module !== "undefined") module.exports = { ClusterPicture };
