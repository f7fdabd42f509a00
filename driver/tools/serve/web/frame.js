// Does for a framed report what its sandbox forbids: keeps its view in the address bar, and fetches its traces.
// Another person may have written the report, so it gets only traces of its own run, and sets only the fragment.
"use strict";

const frame = document.querySelector("iframe");

async function sendTrace(index) {
  const response = await fetch(new URL(`trace/${index}`, frame.src));
  if (response.ok) frame.contentWindow.postMessage({ index, trace: await response.json() }, "*");
}

function passFragment() {
  frame.contentWindow.postMessage({ fragment: location.hash.slice(1) }, "*");
}

window.addEventListener("message", ({ source, data }) => {
  if (source !== frame.contentWindow) return;
  if (Number.isInteger(data.index)) sendTrace(data.index);
  if (typeof data.fragment === "string") history.replaceState(null, "", location.pathname + (data.fragment && `#${data.fragment}`));
});
window.addEventListener("hashchange", passFragment);
window.addEventListener("load", () => { // which waits for the frame
  if (location.hash) passFragment();
  frame.contentWindow.focus(); // so that the keys scroll the report
});
