// The frame of all pages: the header, the present page, and how old its figures are.

import { h, update } from "./dom.js";
import { go, here, PAGES, to } from "./address.js";
import { listen } from "./live.js";
import { link, soft } from "./parts.js";
import { clock, shortNode } from "./words.js";
import { endTrace } from "./actions.js";
import { cluster } from "./cluster.js";
import { cron } from "./cron.js";
import { events } from "./events.js";
import { names } from "./names.js";
import { process } from "./process.js";
import { processes } from "./processes.js";
import { tasks } from "./tasks.js";
import { tree } from "./tree.js";

const SHOWN = { cluster, cron, events, names, process, processes, tasks, tree };
const [header, main] = [document.querySelector("header"), document.querySelector("main")];

let data = null; // the last data of the present page
let old = false;
let shown = null; // the name of the page on the screen

function draw() {
  const { name } = here();
  const page = PAGES[name] ?? "Process";
  update(header, [
    h("a", { class: "brand", href: to("cluster") }, h("img", { src: "static/icon.svg", width: 22, height: 22, alt: "" }), "otpy"),
    h("nav", { "aria-label": "Pages" }, Object.entries(PAGES).map(([one, text]) => link(to(one), text, { key: one, "aria-current": one === name ? "page" : null }))),
    h("form", { class: "find", role: "search", onsubmit: find }, h("input", { name: "of", type: "search", placeholder: "Find a process or key", "aria-label": "Find a process: its name, key, class or pid", "aria-keyshortcuts": "/" }), h("kbd", { "aria-hidden": "true" }, "/")),
    h("span", { class: "live", role: "status" }, state()),
  ]);
  main.classList.toggle("old", old);
  if (!data) return;
  const count = name === "cluster" ? data.page.amiss.length : 0;
  document.title = `${count ? `${data.page.heading} · ` : ""}${page} · otpy observer`;
  update(main, [SHOWN[name](data), footer()]);
}

function state() {
  if (!data) return old ? h("b", { class: "bad" }, "✕ no answer") : "…";
  if (old) return h("b", { class: "bad" }, `✕ old since ${clock(data.at)}`);
  const silent = data.nodes.filter((one) => one.silent_since != null);
  return [h("b", {}, "● live"), ` ${clock(data.at)}`, silent.length > 0 && h("span", { class: "up" }, ` without ${silent.map((one) => shortNode(one.node)).join(", ")}`)];
}

function footer() {
  const may = data.allowed.length ? `Allowed actions: ${data.allowed.join(", ")}.` : "This page is read-only.";
  return h("footer", {}, soft(`${may} It polls the nodes every 2 s while it is open.`));
}

function find(event) {
  event.preventDefault();
  const text = new FormData(event.target).get("of").trim();
  if (text) go(to("process", { of: text }));
  event.target.reset();
}

function open() {
  const { name, query } = here();
  if (!(name in SHOWN)) return;
  if (name !== shown) {
    main.replaceChildren();
    data = null;
    scrollTo(0, 0);
  }
  if (name !== "process") endTrace();
  shown = name;
  listen(`live/${name}?${new URLSearchParams({ internal: "hide", ...query })}`, receive, () => { old = true; draw(); });
  draw();
}

function receive(news) {
  old = "error" in news;
  if (!old) data = news;
  else if (!data) update(main, h("p", { class: "note warn wide" }, news.error));
  draw();
}

// Links between pages load nothing.
document.addEventListener("click", (event) => {
  const target = event.target.closest?.("a[href]");
  if (!target || event.button || event.metaKey || event.ctrlKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  go(target.href);
  main.focus({ preventScroll: true });
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input, select, textarea") || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  header.querySelector("input").focus();
});

addEventListener("popstate", open);
addEventListener("moved", open);
addEventListener("changed", draw);
open();
