// The table of runs: a search box that hides what does not match, and columns that sort.
"use strict";

/** Whether every word of the search occurs in the text. "valid" is also a part of its opposite, so it must be the verdict. */
function matches(text, verdict, search) {
  const low = text.toLowerCase();
  return search.toLowerCase().split(/\s+/).every((word) => (word === "valid" ? verdict === word : low.includes(word)));
}

/** Order of two cells: as numbers where both are numbers. */
function order(a, b) {
  const [x, y] = [Number(a), Number(b)];
  if (a !== "" && b !== "" && !Number.isNaN(x) && !Number.isNaN(y)) return x - y;
  return a < b ? -1 : a > b ? 1 : 0;
}

/** The search and the order are in the address, so that Back, a reload and a link show the same list. */
function remember(name, value) {
  const address = new URL(location.href);
  if (value) address.searchParams.set(name, value);
  else address.searchParams.delete(name);
  history.replaceState(null, "", address);
}

function filterRows(body, search) {
  let count = 0;
  for (const row of body.rows) {
    row.hidden = !matches(`${row.textContent} ${row.dataset.words}`, row.dataset.verdict, search.trim());
    count += row.hidden ? 0 : 1;
  }
  document.getElementById("shown").textContent = `${count} ${count === 1 ? "run" : "runs"}`;
}

function sortRows(table, heading, isDescending) {
  const [body] = table.tBodies;
  const cell = (row) => row.cells[heading.cellIndex].textContent.trim();
  body.append(...Array.from(body.rows).sort((a, b) => (isDescending ? -1 : 1) * order(cell(a), cell(b))));
  for (const each of heading.parentElement.cells) each.ariaSort = null;
  heading.ariaSort = isDescending ? "descending" : "ascending";
}

function start(document) {
  const table = document.getElementById("runs");
  const search = document.getElementById("search");
  if (!table || !search) return;
  const given = new URLSearchParams(location.search);

  search.value = given.get("search") ?? "";
  if (search.value) filterRows(table.tBodies[0], search.value);
  search.addEventListener("input", () => {
    filterRows(table.tBodies[0], search.value);
    remember("search", search.value);
  });

  for (const button of table.tHead.querySelectorAll("button")) {
    const [heading, name] = [button.closest("th"), button.textContent];
    if ([name, `-${name}`].includes(given.get("sort"))) sortRows(table, heading, given.get("sort") !== name);
    button.addEventListener("click", () => {
      const isDescending = heading.ariaSort === "ascending";
      sortRows(table, heading, isDescending);
      remember("sort", isDescending ? `-${name}` : name);
    });
  }
}

if (typeof document !== "undefined") start(document);
if (typeof module !== "undefined") module.exports = { matches, order };
