// A stepped cluster's page: draws the session's scene, and types what is clicked.
"use strict";

(() => {
  const element = (id) => document.getElementById(id);
  const here = location.pathname.replace(/\/step$/, "");
  const SVG = "http://www.w3.org/2000/svg";
  const [STEP, LANE, LEFT] = [74, 54, 40];
  for (const id of ["space", "flight", "said"]) element(id).tabIndex = 0; // they scroll
  let shown = 0;
  let written = 0;

  async function type(command) {
    element("wrong").textContent = "";
    try {
      const answer = await fetch(`${here}/typed`, {
        method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify({ command }),
      });
      if (!answer.ok) element("wrong").textContent = (await answer.json()).error;
    } catch (error) {
      element("wrong").textContent = `no answer: ${error.message}`;
    }
  }

  const button = (text, command, label) => {
    const made = document.createElement("button");
    made.type = "button";
    made.textContent = text;
    made.setAttribute("aria-label", label);
    made.addEventListener("click", () => type(command));
    return made;
  };

  function cells(row, values) {
    row.append(...values.map((value) => {
      const cell = document.createElement("td");
      cell.textContent = value ?? "";
      return cell;
    }));
    return row;
  }

  function draw(parent, name, attributes, text) {
    const made = document.createElementNS(SVG, name);
    for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
    if (text) made.textContent = text;
    parent.append(made);
    return made;
  }

  /** Steps go from left to right; an arrow begins where its message was sent and ends with the step that delivered it. */
  function diagram(scene) {
    const names = [...new Set([...scene.nodes.map((node) => node.name), ...scene.arrows.flatMap((one) => [one.source, one.target])])].sort();
    const last = Math.max(0, ...scene.arrows.map((one) => one.ended ?? one.sent + 1), ...scene.marks.map((one) => one.at));
    const [width, height] = [LEFT + (last + 1.5) * STEP, names.length * LANE + 16];
    const x = (step) => LEFT + step * STEP + 12;
    const y = (node) => names.indexOf(node) * LANE + 28;
    const picture = document.createElementNS(SVG, "svg");
    for (const [key, value] of Object.entries({ width, height, viewBox: `0 0 ${width} ${height}`, role: "img" }))
      picture.setAttribute(key, value);
    draw(picture, "title", {}, `${scene.arrows.length} messages between ${names.join(", ")}`);
    const beside = document.createElementNS(SVG, "svg"); // stays in view while the picture scrolls
    for (const [key, value] of Object.entries({ width: LEFT, height, class: "names", "aria-hidden": true })) beside.setAttribute(key, value);
    for (const name of names) {
      draw(beside, "text", { x: 2, y: y(name) + 4, class: "label" }, name);
      draw(picture, "line", { x1: LEFT, x2: width, y1: y(name), y2: y(name), class: "lane" });
    }
    for (const one of scene.arrows) {
      if (!names.includes(one.source) || !names.includes(one.target)) continue;
      const flying = one.ended === null;
      const [fromX, toX] = [x(one.sent) + 8, flying ? x(one.sent) + STEP * 0.5 : x(one.ended)];
      const share = flying || one.fate === "lost" ? 0.5 : 1;
      const toY = y(one.source) + (y(one.target) - y(one.source)) * share;
      const kind = `arrow ${one.fate === "again" ? "again" : ""} ${one.fate === "lost" ? "lost" : ""} ${flying ? "flying" : ""} ${/Vote/.test(one.kind) ? "vote" : ""}`;
      const group = draw(picture, "g", { class: "message" });
      draw(group, "title", {}, `${one.name}: ${one.fate}`);
      draw(group, "line", { x1: fromX, y1: y(one.source), x2: toX, y2: toY, class: kind });
      if (share === 1) {
        const way = Math.sign(toY - y(one.source));
        draw(group, "path", { d: `M ${toX - 6} ${toY - way * 7} L ${toX} ${toY} L ${toX + 1} ${toY - way * 9}`, class: kind });
      }
      const text = (one.fate === "lost" ? "✗ " : "") + one.kind.replace("Msg", "");
      draw(group, "text", { x: fromX + (toX - fromX) * 0.35 + 4, y: y(one.source) + (toY - y(one.source)) * 0.35 + 3, class: "label" }, text);
    }
    for (const mark of scene.marks) {
      const at = mark.node ? y(mark.node) : 10;
      draw(picture, "circle", { cx: x(mark.at), cy: at, r: 4, class: "mark" });
      draw(picture, "text", { x: x(mark.at) - 8, y: at - 8, class: "label" }, mark.text);
    }
    element("space").replaceChildren(beside, picture);
    element("space").scrollLeft = width;
  }

  function show(scene) {
    element("word").textContent = scene.waits ? `stands still at ${scene.at_s.toFixed(3)} s` : "time goes on";
    for (const one of document.querySelectorAll("[data-type], [data-node]"))
      one.disabled = (one.dataset.type === "stop") === scene.waits;
    element("said").textContent = scene.said.join("\n");
    element("said").scrollTop = element("said").scrollHeight;
    if (!scene.nodes) return;
    diagram(scene);
    element("flight").replaceChildren(...scene.flight.map((one) => {
      const item = document.createElement("li");
      item.append(`${one.number}  ${one.text}`, ...["deliver", "drop"].map((verb) =>
        button(verb, `${verb} ${one.number}`, `${verb} message ${one.number}`)));
      return item;
    }));
    document.querySelector("#nodes tbody").replaceChildren(...scene.nodes.map((node) => {
      const row = document.createElement("tr");
      row.className = node.alive ? "" : "down";
      const role = node.alive ? node.role : `down (was ${node.role})`;
      return cells(row, [node.name, role, node.term, node.vote, node.log, node.commit]);
    }));
    const names = scene.nodes.map((node) => node.name);
    const select = element("node");
    if (select.options.length !== names.length) select.replaceChildren(...names.map((name) => new Option(name)));
  }

  for (const one of document.querySelectorAll("[data-type]"))
    one.addEventListener("click", () => type(one.dataset.type));
  for (const one of document.querySelectorAll("[data-node]"))
    one.addEventListener("click", () =>
      type(one.dataset.node.replace("NODE", element("node").value).replace("NUMBER", String(++written))));
  element("typed").addEventListener("submit", (event) => {
    event.preventDefault();
    type(element("line").value);
    element("line").value = "";
  });

  element("line").addEventListener("paste", async (event) => {
    const lines = event.clipboardData.getData("text").split("\n").filter((one) => one.trim());
    if (lines.length < 2) return;
    event.preventDefault();
    for (const one of lines) await type(one);
  });

  async function poll() {
    try {
      const answer = await fetch(`${here}/scene`);
      if (!answer.ok) throw new Error(`the server answered ${answer.status}`);
      const { live, scene } = await answer.json();
      if (scene && scene.number !== shown) {
        shown = scene.number;
        show(scene);
      }
      if (!live) {
        element("word").textContent = "the session is over";
        element("over").hidden = false;
        for (const one of document.querySelectorAll("button")) one.disabled = true;
        return;
      }
      if (!scene && shown) element("word").textContent = "what clients saw is being judged";
    } catch (error) {
      element("wrong").textContent = `no answer: ${error.message}`;
    }
    setTimeout(poll, 150);
  }
  poll();
})();
