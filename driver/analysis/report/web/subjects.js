// The things that a reader can select, and which messages belong to each.
// A subject is {title, t, fields, find(table)}. `find` returns messages, and is missing for a mere moment.
// If its messages do not fit on a page, the list opens at the time `climax`, or else at the first of them.
"use strict";
/* global messagesOf, formatDuration */

const OUTCOMES = ["ok", "fail", "unknown", "anomaly", "conflict"];
const LONGEST_WAIT_S = 5; // for the messages of an operation or an election that has no end
const MAX_LISTED = 50; // operations of an anomaly
const formatTime = (t) => `${t.toFixed(4)} s`;
const involves = (message, node) => message.source === node || message.target === node;

/** The operations of a story as objects, by the time of their call. */
function readOperations(story) {
  const { rows = [], texts } = story.operations ?? {};
  return rows.map(([t, ms, code, process, node, f, key, value, error, logIndex, index], position) => ({
    position, t, ms, outcome: OUTCOMES[code], process, node: texts[node], text: `${texts[f]} ${texts[key]} ${value}`, error, logIndex,
    index, trace: story.traces?.[index], run: story.command_run ?? "latest",
  })).sort((a, b) => a.t - b.t);
}

/** The anomalies of a story, each with its `operations` and its `offender` among them. */
function readAnomalies(story, operations) {
  const byPosition = new Map(operations.map((operation) => [operation.position, operation]));
  return (story.operations?.anomalies ?? []).map((anomaly) => ({
    ...anomaly, operations: anomaly.operations.map((position) => byPosition.get(position)), offender: byPosition.get(anomaly.offender),
  }));
}

const getEnd = ({ t, ms }) => t + (ms ?? 0) / 1000;

/** The next append with entries that reaches an operation's node. After a stale read, it has what the node lacked. */
function findCatchUp(table, operation) {
  const end = getEnd(operation);
  for (const message of table.readBetween(end, end + LONGEST_WAIT_S))
    if (message.target === operation.node && message.kind === "MsgApp" && message.entries) return [message];
  return [];
}

/** The rows of an operation's call and response, between the lanes of its client and its node. */
function listClientRows(operation) {
  const { t, ms, node, text, trace } = operation;
  const { client, start, stop, request, ending, outcome } = trace ?? {
    client: "client", start: t, stop: ms === null ? null : getEnd(operation), request: text,
    ending: operation.outcome === "fail" ? "no result" : "response", outcome: operation.outcome,
  };
  const call = { t: start, kind: "call", text: request, arrow: { source: client, target: node, how: "passed" } };
  const arrow = { source: node, target: client, how: ending === "response" ? "passed" : "dropped" };
  return stop === null ? [call] : [call, { t: stop, kind: ending, text: outcome, arrow }];
}

/** The messages of a trace that the table has. */
function findSteps(table, trace) {
  return trace.steps.map(([id]) => table.columns.id.indexOf(id)).filter((n) => n >= 0).map((n) => table.read(n));
}

/** The messages near an operation: those of a write's entry, or else those of its node while it ran. */
function findOperation(table, operation) {
  const { t, ms, logIndex, node } = operation;
  const end = t + (ms === null ? LONGEST_WAIT_S : ms / 1000);
  const nearby = [...table.readBetween(t, end + 1)];
  const ids = logIndex ? messagesOf(nearby, logIndex, t, end) : new Set();
  const append = nearby.find((message) => ids.has(message.id));
  if (!append) return nearby.filter((message) => message.t <= end && (!node || involves(message, node)));

  const entry = table.readOperations(append.id).filter(({ index }) => index === logIndex);
  const proposes = (message) => message.kind === "MsgProp" && message.id < append.id && entry.length &&
    entry.every(({ text }) => table.readOperations(message.id).some((proposed) => proposed.text === text));
  return nearby.filter((message) => ids.has(message.id) || proposes(message));
}

/** The pre-votes and votes of an election, and the winner's first append to each follower with its response. */
function findElection(table, election) {
  const { candidate, term, group, start, stop } = election;
  const seen = new Set();
  const isFirst = (key) => !seen.has(key) && seen.add(key);
  return [...table.readBetween(start, stop === null ? start + LONGEST_WAIT_S : stop + 0.5)].filter((message) => {
    const { kind, source, target } = message;
    const isResponse = kind.endsWith("Resp");
    if ((isResponse ? target : source) !== candidate || (group !== undefined && message.group !== group)) return false;

    // A refusal carries the term of the voter, so a response is matched with its request.
    const request = isResponse ? `${kind.slice(0, -4)} ${source}` : `${kind} ${target}`;
    if (isResponse) return seen.has(request) && isFirst(`${kind} ${source}`);
    if (kind === "MsgPreVote") return message.term <= term && isFirst(request);
    return (kind === "MsgVote" || kind === "MsgApp") && message.term === term && isFirst(request);
  });
}

/** The messages between `nodes` in a period. A finding may start with a retransmission, after the first stuck message. */
function findTrouble(table, nodes, start, stop) {
  const messages = [];
  for (const message of table.readBetween(start - 1, stop + 0.1))
    if (nodes.every((node) => involves(message, node)) && (messages.length || message.arrival || message.t >= start - 0.05))
      messages.push(message);
  return messages;
}

const Subjects = {
  fromOperation(operation) {
    const { t, ms, process, node, error, logIndex, index, trace, run } = operation;
    return {
      title: `operation: ${operation.text} (${operation.outcome})`, t, operation, clientRows: listClientRows(operation),
      fields: [
        ["called", formatTime(t)], ["latency", ms === null ? "never answered" : `${ms} ms`], ["process", process],
        ["node", node], ["error", error], ["log index", logIndex], ["command", `raftmon messages ${run} --trace op:${index}`],
        ["trace", trace ? null : `not in this page: run the command. The messages of its ${logIndex ? "entry" : "node"} are selected`],
      ],
      find: (table) => (trace ? findSteps(table, trace) : findOperation(table, operation)),
    };
  },

  fromAnomaly({ title, text, operations, offender }) {
    return {
      title: `${title}: ${offender.text}`, t: offender.t, climax: getEnd(offender),
      fields: [["evidence", text], ...operations.map(({ t, text: what, process, logIndex }) =>
        [formatTime(t), `process ${process}: ${what}${logIndex ? `, entry ${logIndex}` : ""}`])],
      find: (table) => [
        ...operations.slice(0, MAX_LISTED).flatMap((operation) => findOperation(table, operation)), ...findCatchUp(table, offender),
      ],
    };
  },

  fromViolation({ rule, text, start, times }) {
    return {
      title: `violation of ${rule}`, t: start, fields: [["evidence", text]],
      find: (table) => times.flatMap((t) => [...table.readBetween(t, t)]),
    };
  },

  fromElection(election) {
    const { candidate, winner, term, start, stop } = election;
    const duration = formatDuration((stop - start) * 1000);
    return {
      title: `${candidate} ${winner === candidate ? "wins" : "runs for"} term ${term}`, t: start,
      fields: [
        ["started", formatTime(start)], ["cause", election.text],
        ["result", winner ? `${winner} leads after ${duration}, including any pre-vote` : "no winner was seen"],
      ],
      find: (table) => findElection(table, election),
    };
  },

  fromFinding({ member, link, label, start, stop, symptom, packets }) {
    return {
      title: `${member}: ${label}`, t: start, fields: [["finding", symptom], ["packets", packets.join(", ")]],
      find: (table) => findTrouble(table, link ?? [member], start, stop),
    };
  },

  fromTime(t) {
    return Subjects.fromMoment(`messages at ${formatTime(t)}`, t);
  },

  fromMoment(title, t, fields = []) {
    return { title, t, fields: [["time", formatTime(t)], ...fields] };
  },
};

/** The subjects of a story by kind. */
function listSubjects(story, operations) {
  return {
    anomalies: [
      ...(story.violations ?? []).map(Subjects.fromViolation),
      ...readAnomalies(story, operations).map(Subjects.fromAnomaly),
      ...(story.conflicts ?? []).map(({ t, text }) => Subjects.fromMoment("two holders", t, [["evidence", text]])),
    ],
    findings: (story.findings ?? []).map(Subjects.fromFinding),
    elections: (story.elections ?? []).map(Subjects.fromElection),
    faults: story.faults.flatMap(({ name, start, stop, did }) => [
      Subjects.fromMoment(`${name} begins`, start, [["effect", did]]),
      ...(stop === null ? [] : [Subjects.fromMoment(`${name} ends`, stop)]),
    ]),
  };
}

/** The events that stand between the messages of the list, by time. */
function listNotes(story) {
  const notes = [];
  for (const { name, start, stop, did } of story.faults) {
    notes.push({ t: start, style: "injected", text: `${name} begins: ${did.replace(`${name}: `, "")}` });
    if (stop !== null) notes.push({ t: stop, style: "injected", text: `${name} ends` });
  }
  const isPartOfFault = (t, node) => story.faults.some(({ start, stop, halted }) =>
    halted?.includes(node) && [start, stop].some((edge) => edge !== null && Math.abs(edge - t) < 0.1));
  for (const { t, node, note } of story.events) if (note && !isPartOfFault(t, node)) notes.push({ t, style: "injected", text: note });
  for (const { title, operations, offender } of readAnomalies(story, readOperations(story)))
    for (const operation of operations.slice(0, MAX_LISTED)) {
      const text = `a client${operation.node ? ` of ${operation.node}` : ""} gets its answer: ${operation.text}`;
      const t = getEnd(operation);
      if (operation === offender) notes.push({ t, style: "offender", text: `✗ ${title}: ${text}` });
      else if (operation.ms !== null) notes.push({ t, style: "operation", text });
    }
  for (const { stop, winner, term } of story.elections ?? [])
    if (winner) notes.push({ t: stop, style: "elected", text: `${winner} is the leader of term ${term}` });
  return notes.sort((a, b) => a.t - b.t);
}

if (typeof module !== "undefined") module.exports = { readOperations, listSubjects, listNotes };
