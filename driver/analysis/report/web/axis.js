// Pure parts of the report's pictures: no document, no drawing. Tested with node (tests/driver/analysis/report/test_web.py).
"use strict";

const Axis = {
  /** Seconds -> pixels for a view {from, span} over `width` pixels. */
  x(view, width, seconds) {
    return ((seconds - view.from) / view.span) * width;
  },

  /** Pixels -> seconds. */
  seconds(view, width, x) {
    return view.from + (x / width) * view.span;
  },

  /** The view zoomed by `factor` (below 1: closer) so that the time under pixel `x` stays there; within the limits. */
  zoom(view, limits, width, x, factor) {
    const span = Math.min(Math.max(view.span * factor, 1e-5), limits.span);
    const fixed = Axis.seconds(view, width, x);
    return Axis.clamp({ from: fixed - (x / width) * span, span }, limits);
  },

  /** The view zoomed so that the time `focus` stays in its place; around the middle if that is null or not in view. */
  zoomAt(view, limits, focus, factor) {
    const share = focus === null ? -1 : Axis.x(view, 1, focus);
    return Axis.zoom(view, limits, 1, share >= 0 && share <= 1 ? share : 0.5, factor);
  },

  /** The view moved so that nothing outside of the limits shows. */
  clamp(view, limits) {
    const span = Math.min(view.span, limits.span);
    const from = Math.min(Math.max(view.from, limits.from), limits.from + (limits.span - span));
    return { from, span };
  },

  /** Times of about `count` round ticks in the view, with the number of decimals that tells them apart. */
  ticks(view, count) {
    const raw = view.span / count;
    const power = 10 ** Math.floor(Math.log10(raw));
    const step = [1, 2, 5, 10].map((base) => base * power).find((one) => one >= raw * 0.999);
    const found = [];
    for (let n = Math.ceil(view.from / step); n * step <= view.from + view.span; n++) found.push(n * step);
    return { times: found, decimals: Math.max(0, -Math.floor(Math.log10(step) + 1e-9)) };
  },

  /** The first place in `rows`, sorted by `time(row)`, that is not before `seconds`. */
  lowerBound(rows, time, seconds) {
    let low = 0;
    let high = rows.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (time(rows[middle]) < seconds) low = middle + 1;
      else high = middle;
    }
    return low;
  },

  /**
   * Where the labels of one lane's bars stand, so that none covers another or another's bar: in the bar, behind it or
   * before it. `bars` are {x, to, texts} in order, the longest text first; `measure` gives the width of a text.
   * A bar without room for any text has none.
   */
  labels(bars, width, measure) {
    const found = [];
    let taken = 0;
    bars.forEach((bar, n) => {
      const [x, to] = [Math.max(bar.x, 0), Math.min(bar.to, width)];
      const next = n + 1 < bars.length ? Math.min(bars[n + 1].x, width) : width;
      // A label before its bar is the last resort, because it seems to belong to the previous bar.
      for (const [text, mayPrecede] of [false, true].flatMap((may) => bar.texts.map((each) => [each, may]))) {
        const wide = measure(text) + 8;
        const at = wide <= to - x ? x : to + wide <= next ? to : mayPrecede && x - wide >= taken ? x - wide : null;
        if (at === null) continue;
        found.push({ text, bar, x: at + 4, to: at + wide, inside: at === x && wide <= to - x });
        taken = Math.max(to, at + wide);
        return;
      }
      taken = Math.max(taken, to);
    });
    return found;
  },

  /**
   * A function (text, x, y) that writes with `pen`, and says whether it did: not where the text would cover one that it
   * wrote before, or a mark of its line, whose places are in `marks`.
   */
  writer(pen, marks = []) {
    const written = [];
    return (text, x, y) => {
      const to = x + pen.measureText(text).width + 4;
      if (marks.some((mark) => x < mark && mark < to)) return false;
      if (written.some((one) => x < one.to && one.x < to && Math.abs(one.y - y) < 11)) return false;
      written.push({ x, to, y });
      pen.fillText(text, x, y);
      return true;
    };
  },

  /** Stretches of one value: rows [time, value] in order -> [{from, to, value}]. */
  stretches(rows, end) {
    const found = [];
    for (const [time, value] of rows) {
      const last = found[found.length - 1];
      if (last && last.value === value) continue;
      if (last) last.to = time;
      found.push({ from: time, to: end, value });
    }
    return found;
  },
};

const TREATMENTS = {
  forge: "forged", "inject packet": "forged", hold: "held", "hold packet": "held", delay: "delayed",
  drop: "dropped", "drop packet": "dropped", wait: "delayed", replay: "passed",
};

/** How a message was treated, from its `action` in messages.sqlite and whether it was delivered. */
function treatment(action, delivered) {
  if (Object.hasOwn(TREATMENTS, action)) return TREATMENTS[action];
  if (delivered === 0) return "dropped";
  if (action === "delay packet") return "delayed";
  return action ? "changed" : "passed";
}

/**
 * The messages that carried one operation to its commit: proposals and appends with its log index, the first
 * acknowledgement of it from each node, and the first message that tells each node of its commit.
 * `list` holds {id, t, kind, source, target, index, commit, first, last, reject}, in the order of time.
 */
function messagesOf(list, logIndex, callSeconds, returnSeconds = callSeconds) {
  const found = new Set();
  const acknowledged = new Set();
  const informed = new Set();
  for (const one of list) {
    if (one.t < callSeconds - 0.5) continue;
    const carries = one.first !== null && one.first <= logIndex && logIndex <= one.last;
    if (carries && /App|Snap/.test(one.kind) && !/Resp/.test(one.kind)) found.add(one.id);
    if (found.size === 0) continue;
    if (/AppResp/.test(one.kind) && !one.reject && one.index >= logIndex && !acknowledged.has(one.source)) {
      acknowledged.add(one.source);
      found.add(one.id);
    }
    if (!/Resp/.test(one.kind) && one.commit >= logIndex && !informed.has(one.target)) {
      informed.add(one.target);
      found.add(one.id);
    }
    if (one.t > returnSeconds + 1) break; // what catches a node up later is another story
  }
  return found;
}

if (typeof module !== "undefined") module.exports = { Axis, treatment, messagesOf };
