// The rows of the time axis for applications: which instance acted as a lock's holder, and the leases.
"use strict";
/* global Axis, formatTime */

/** Return the rows of holders and of leases, if the story has any. `page` is the StoryPage. */
function holderRows(page) {
  const { story, ink } = page;
  const LANE = 22;
  const MAX_LANES = 12;
  const REACH = 6; // pixels around a mark in which the pointer selects it
  const conflicts = story.conflicts || [];
  const toX = (time, width) => Axis.x(page.view(), width, time ?? story.end);

  function drawLane(pen, width, top, bars, colour) {
    const labelled = [];
    for (const bar of bars) {
      const x = Math.max(toX(bar.start, width), -2);
      const to = Math.min(toX(bar.stop, width), width + 2);
      if (to < 0 || x > width) continue;
      pen.fillStyle = colour;
      pen.globalAlpha = 0.25;
      pen.fillRect(x, top + 1, Math.max(to - x - 1, 2), LANE - 2);
      pen.globalAlpha = 1;
      pen.fillRect(x, top + 1, 1, LANE - 2);
      for (const time of bar.marks || []) pen.fillRect(toX(time, width) - 1, top + LANE - 7, 2, 6);
      labelled.push({ x, to: Math.max(to, x + 2), texts: [bar.text, bar.short || bar.text] });
    }
    pen.fillStyle = ink.ink;
    for (const label of Axis.labels(labelled, width, (text) => pen.measureText(text).width))
      if (label.inside) pen.fillText(label.text, label.x, top + 12);
  }

  function drawConflict(pen, x, top, width) {
    const text = "two holders";
    const textWidth = pen.measureText(text).width + 8;
    const left = x < width && x + textWidth > width ? x - textWidth : x;
    pen.fillStyle = ink.bad;
    pen.fillRect(x - 1, top, 3, LANE);
    pen.fillRect(left, top, textWidth, 15);
    pen.fillStyle = ink.paper;
    pen.fillText(text, left + 4, top + 11);
  }

  function makeRow(title, bars, colour) {
    const conflictsOf = (lane) => conflicts.filter((conflict) => conflict.lane === lane);
    const lanes = [...new Set(bars.map((bar) => bar.lane))]
      .sort((a, b) => conflictsOf(b).length - conflictsOf(a).length)
      .slice(0, MAX_LANES)
      .sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
    const barsOf = (lane) => bars.filter((bar) => bar.lane === lane);
    return {
      title,
      height: LANE * lanes.length,
      names: lanes.map((lane, n) => [lane, n * LANE + 14]),
      draw: (pen, width) => lanes.forEach((lane, n) => {
        drawLane(pen, width, n * LANE, barsOf(lane), colour);
        for (const conflict of conflictsOf(lane)) drawConflict(pen, toX(conflict.t, width), n * LANE, width);
      }),
      pick: (time, y, width) => {
        const lane = lanes[Math.floor(y / LANE)];
        const reach = (REACH / width) * page.view().span;
        const conflict = conflictsOf(lane).find((each) => Math.abs(each.t - time) <= reach);
        if (conflict) return `two holders: ${conflict.text}`;
        const bar = barsOf(lane).find((each) => each.start - reach <= time && time <= (each.stop ?? story.end) + reach);
        return bar && `${bar.text}\n${formatTime(bar.start)} to ${bar.stop === null ? "the end" : formatTime(bar.stop)}`;
      },
    };
  }

  return [makeRow("holders", story.holders || [], ink.blue), makeRow("leases", story.leases || [], ink.violet)]
    .filter((row) => row.height);
}

if (typeof module !== "undefined") module.exports = { holderRows };
