// What a live page concludes from its run's states and service. Pure: tested with node.
"use strict";

/** Who asked for votes in which term, and who led it, as far as roles on the wire say. */
function electionsOf(states) {
  const found = [];
  const before = {};
  for (const [t, node, term, role] of states) {
    const mark = `${role} ${term}`;
    if (before[node] === mark) continue;
    before[node] = mark;
    if (role === "candidate" && term) found.push({ term, candidate: node, start: t, stop: null, winner: null, text: "" });
    if (role !== "leader") continue;
    const own = found.find((one) => one.term === term && one.candidate === node);
    if (own) Object.assign(own, { winner: node, stop: t });
  }
  return found;
}

/** Stretches of a second or more, after the first answer, in which no operation that was answered was called. */
function outagesOf(service) {
  const found = [];
  const good = service.answered;
  let last = good.findIndex((count) => count > 0);
  for (let n = last + 1; last >= 0 && n <= good.length; n++) {
    if (n < good.length && !good[n]) continue;
    const [start, stop] = [last + 1, n].map((place) => service.start + place * service.bin);
    if (stop - start >= 1) found.push({ start, stop });
    last = n;
  }
  return found;
}

if (typeof module !== "undefined") module.exports = { electionsOf, outagesOf };
