// The messages of a page: unpacks what message_list.py packed, describes and filters them, and folds them into rows.
"use strict";
/* global Axis, treatment */

const FEWEST_FOLDED = 3;
const SILENCE_S = 0.5;

/** Return the columns of a packed table by name. */
async function unpackTable(blocks) {
  const parts = {};
  for (const block of blocks) {
    const text = atob(block);
    const bytes = new Uint8Array(text.length).map((_, n) => text.charCodeAt(n));
    const stream = new Response(bytes).body.pipeThrough(new DecompressionStream("deflate"));
    const { length, columns } = await new Response(stream).json();
    for (const [name, { steps, values, same }] of Object.entries(columns)) {
      for (let n = 1; steps && n < length; n++) steps[n] += steps[n - 1];
      parts[name] ??= [];
      parts[name].push(steps ?? values ?? new Array(length).fill(same));
    }
  }
  return Object.fromEntries(Object.entries(parts).map(([name, lists]) => [name, [].concat(...lists)]));
}

/** Messages in the order of the recording. They are stored by column, and addressed by their position. */
class MessageTable {
  constructor(columns = {}, entries = {}, runs = {}, { count = 0, where = "", is_excerpt: isExcerpt = false, undecided = 0 } = {}) {
    this.columns = { id: [], microseconds: [], kind: [], source: [], target: [], ...columns };
    this.entries = { entry: [], key: [], ...entries };
    this.runs = { message: [], ...runs };
    this.length = this.columns.id.length;
    this.count = count; // includes those that the page has no room for
    this.where = where;
    this.isExcerpt = isExcerpt; // of a live run, whose other messages are not counted
    this.undecided = undecided; // further messages, which may match the filter
  }

  static async unpack(packed) {
    if (!packed) return new MessageTable();
    const tables = await Promise.all([packed.messages, packed.entries, packed.runs].map(unpackTable));
    return new MessageTable(...tables, packed);
  }

  getTime(position) {
    return this.columns.microseconds[position] / 1e6;
  }

  /** The position of the first message at or after a time. */
  findTime(seconds) {
    return Axis.lowerBound(this.columns.microseconds, (time) => time, Math.round(seconds * 1e6) - 1);
  }

  read(position) {
    const c = this.columns;
    const n = position;
    return {
      position, id: c.id[n], t: this.getTime(n), kind: c.kind[n], source: c.source[n], target: c.target[n],
      term: c.term[n], index: c.log_index[n], logTerm: c.log_term[n], commit: c.commit_index[n], entries: c.entries[n],
      first: c.first_index[n], last: c.last_index[n], reject: c.reject[n], hint: c.reject_hint[n], context: c.context[n],
      snapshot: c.snapshot[n], snapshotTerm: c.snapshot_term[n], group: c.grp[n], stream: c.stream[n], size: c.size[n],
      firstPacket: c.first_packet[n], packet: c.last_packet[n], verdict: c.verdict[n], rule: c.rules[n], arrival: c.arrival[n],
      lateMs: c.late_ms[n], copies: c.copies?.[n], how: treatment(c.action[n], c.delivered[n]),
    };
  }

  *readBetween(start, stop) {
    for (let n = this.findTime(start); n < this.length && this.getTime(n) <= stop + 2e-6; n++) yield this.read(n);
  }

  /** The operations in the entries of a message: {index, term, text}. */
  readOperations(id) {
    const { entry, index, term, text } = this.entries;
    const { message, first_entry: first, last_entry: last } = this.runs;
    const operations = [];
    for (let run = Axis.lowerBound(message, (each) => each, id); message[run] === id; run++)
      for (let n = Axis.lowerBound(entry, (each) => each, first[run]); entry[n] <= last[run]; n++)
        operations.push({ index: index[n], term: term[n], text: text[n] });
    return operations;
  }

  /** The ids of the messages that carry a key. If no key equals the text, it matches any part of a key. */
  findKey(text) {
    const { entry, key } = this.entries;
    const { message, first_entry: first, last_entry: last } = this.runs;
    const isExact = key.includes(text);
    const found = entry.filter((_, n) => (isExact ? key[n] === text : key[n]?.includes(text)));
    return new Set(message.filter((_, run) => found[Axis.lowerBound(found, (each) => each, first[run])] <= last[run]));
  }

  /** The positions of the messages that match all given conditions. `ids` is a Set. */
  filter({ node, peer, kind, term, key, troubled, ids }) {
    const c = this.columns;
    const withKey = key ? this.findKey(key) : null;
    const involves = (name, n) => !name || c.source[n] === name || c.target[n] === name;
    const positions = [];
    for (let n = 0; n < this.length; n++) {
      if (!involves(node, n) || !involves(peer, n)) continue;
      if ((kind && c.kind[n] !== kind) || (term && c.term[n] !== Number(term))) continue;
      if ((withKey && !withKey.has(c.id[n])) || (ids && !ids.has(c.id[n]))) continue;
      if (!troubled || c.arrival[n] || c.action[n]) positions.push(n);
    }
    return positions;
  }
}

const formatCount = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
const formatDuration = (ms) => (ms < 1000 ? `${Number(ms.toPrecision(3))} ms` : `${(ms / 1000).toFixed(1)} s`);

/** What became of a message: {style, text}. The receiver's TCP acknowledgement counts more than the monitor's action. */
function describeFate(message) {
  if (message.arrival === "lost") return { style: "lost", text: "lost" };
  if (message.arrival === "late") return { style: "late", text: `${message.lateMs ? formatDuration(message.lateMs) : "<1 ms"} late` };
  if (message.copies) return { style: "changed", text: "repeated" };
  if (message.how === "passed") return message.arrival ? { style: "late", text: "unknown" } : { style: "", text: "" };
  return { style: { dropped: "lost", delayed: "late", held: "late" }[message.how] ?? "changed", text: message.how };
}

/** What a message says besides its kind, term and index. */
function describeContent(message, operations) {
  const { kind } = message;
  const parts = [];
  if (message.first) parts.push(message.last > message.first ? `entries ${message.first}–${message.last}:` : `entry ${message.first}:`);
  if (operations.length) parts.push(operations.slice(0, 6).map((operation) => operation.text).join("; "));

  if (kind === "MsgVote" || kind === "MsgPreVote") parts.push(`last log term ${message.logTerm}`, message.context);
  else if (kind === "MsgVoteResp" || kind === "MsgPreVoteResp") parts.push(message.reject ? "refused" : "granted");
  else if (message.reject) parts.push(`rejected, hint ${message.hint}`);
  else if (kind === "MsgAppResp") parts.push("accepted");
  else if ((kind === "MsgApp" || kind === "MsgHeartbeat") && !message.entries) parts.push(`commit ${message.commit}`);

  if (message.size >= 1000) parts.unshift(`${(message.size / 1000).toFixed(1)} kB,`);
  return [...parts, message.snapshot, message.group && `(${message.group})`].filter(Boolean).join(" ");
}

/** How many heartbeats a follower got, and answered. Under a filter, the other direction may only be hidden. */
function describeExchange(name, { sent, answered }, isFiltered) {
  if (!isFiltered) return `${sent} to ${name}, ${answered} back`;
  return [sent && `${sent} to ${name}`, answered && `${answered} from ${name}`].filter(Boolean).join(", ");
}

/** Summarize folded heartbeats: a message for each link, the responses of each follower, and the fates. */
function summarizeFold(table, { positions, isFiltered }) {
  const links = new Map();
  const followers = new Map();
  const fates = new Map();
  for (const position of positions) {
    const message = table.read(position);
    const { style, text } = describeFate(message);
    const link = `${message.source} ${message.target}`;
    if (style || !links.has(link)) links.set(link, message);

    const word = message.arrival === "late" ? "late" : text;
    if (style) fates.set(word, { style, count: (fates.get(word)?.count ?? 0) + 1 });

    const isResponse = message.kind === "MsgHeartbeatResp";
    const follower = (isResponse ? message.source : message.target) ?? "?";
    if (!followers.has(follower)) followers.set(follower, { sent: 0, answered: 0 });
    followers.get(follower)[isResponse ? "answered" : "sent"]++;
  }

  const counts = [...followers].sort().map(([name, count]) => describeExchange(name, count, isFiltered));
  const fate = { style: [...fates.values()][0]?.style ?? "", text: [...fates].map(([word, { count }]) => `${count} ${word}`).join(", ") };
  const lasted = formatDuration((table.getTime(positions.at(-1)) - table.getTime(positions[0])) * 1000);
  return { arrows: [...links.values()], content: `${isFiltered ? "selected: " : ""}${counts.join("; ")} (${lasted})`, fate };
}

/** The note between two neighbours of an unfiltered table, if messages are missing there or none was sent for long. */
function describeGap(table, position) {
  const t = table.getTime(position - 1);
  const missing = table.columns.id[position] - table.columns.id[position - 1] - 1;
  const followsForged = table.columns.id[position - 1] < 0;
  if (missing > 0 && !followsForged) return { t, style: "gap", text: `${formatCount(missing, "message")} left out of this page` };
  const silence = table.getTime(position) - t;
  return silence < SILENCE_S ? null : { t, style: "gap", text: `no message for ${formatDuration(silence * 1000)}` };
}

/**
 * The rows of the list. A row is the position of a message, a fold {t, id, positions, isOpen, isFiltered}, or a note
 * {t, text, style}. `notes` are sorted by time. `opened` has the ids of the open folds, and is null if nothing is to be folded.
 */
function buildRows(table, positions, notes, opened) {
  const { id, kind, term } = table.columns;
  const isFiltered = positions.length < table.length || Boolean(table.where);
  const rows = [];
  let heartbeats = [];
  const endHeartbeats = () => {
    if (!heartbeats.length) return;
    const [first] = heartbeats;
    const isFold = heartbeats.length >= FEWEST_FOLDED;
    const isOpen = opened.has(id[first]);
    if (isFold) rows.push({ t: table.getTime(first), id: id[first], positions: heartbeats, isOpen, isFiltered });
    if (!isFold || isOpen) for (const position of heartbeats) rows.push(position);
    heartbeats = [];
  };
  const add = (row) => {
    endHeartbeats();
    rows.push(row);
  };

  let nextNote = Axis.lowerBound(notes, (note) => note.t, table.getTime(positions[0]) - SILENCE_S);
  let previous = null;
  for (const position of positions) {
    const gap = previous === position - 1 && !table.where && describeGap(table, position);
    if (gap) add(gap);
    while (nextNote < notes.length && notes[nextNote].t <= table.getTime(position) + 1e-6) add(notes[nextNote++]);

    if (term[position] !== term[previous]) endHeartbeats();
    if (opened && (kind[position] === "MsgHeartbeat" || kind[position] === "MsgHeartbeatResp")) heartbeats.push(position);
    else add(position);
    previous = position;
  }
  endHeartbeats();
  return [...rows, ...notes.slice(nextNote).filter(({ style }) => style === "offender")];
}

if (typeof module !== "undefined") module.exports = { MessageTable, describeFate, describeContent, summarizeFold, buildRows };
