// The frame of all pages: the header, the present page, and how old its figures are.

import { h, update } from "./dom.js";
import { go, here, PAGES, to } from "./address.js";
import { isCurrent, listen } from "./live.js";
import { failed, link, soft } from "./parts.js";
import { clock, shortNode } from "./words.js";
import { closeDialog } from "./dialog.js";
import { endTrace, tracePanel } from "./trace.js";
import { cluster } from "./cluster.js";
import { cron } from "./cron.js";
import { events } from "./events.js";
import { names } from "./names.js";
import { nobody } from "./nobody.js";
import { process, processAddress } from "./process.js";
import { processes } from "./processes.js";
import { taskAddress, tasks } from "./tasks.js";
import { tree } from "./tree.js";

const SHOWN = { cluster, cron, events, names, process, processes, tasks, tree };
// For a page that has found its subject, the parts of an address that can never mean another one.
const EXACT = { process: processAddress, tasks: taskAddress };
const [header, main] = [document.querySelector("header"), document.querySelector("main")];

let data = null; // the last data of the present page
let old = false;
let error = null; // why the observer has sent no data
let subject = null; // what the page on the screen is about
let visit = null; // the id of the present entry in the browser's history
let scrollWanted = null; // where to scroll as soon as the page has its data
const scrolls = new Map(); // the scroll position of each visit

function draw() {
  const { name } = here();
  const page = PAGES[name] ?? "Process";
  update(header, [
    h("a", { class: "brand", href: to("cluster") }, h("img", { src: "static/icon.svg", width: 22, height: 22, alt: "" }), "otpy"),
    h("nav", { "aria-label": "Pages" }, Object.entries(PAGES).map(([one, text]) => link(to(one), text, { key: one, "aria-current": one === name ? "page" : null }))),
    h("form", { class: "find", role: "search", onsubmit: find }, h("input", { name: "of", type: "search", placeholder: "Process or key", "aria-label": "Find a process: its name, key, class or pid", "aria-keyshortcuts": "/" }), h("kbd", { "aria-hidden": "true" }, "/")),
    h("span", { class: "live", role: "status" }, state()),
  ]);
  main.classList.toggle("old", old && data !== null);
  main.setAttribute("aria-busy", !old && !isCurrent());
  const isAmiss = data && (!data.page || (name === "cluster" && data.page.amiss.length > 0));
  document.title = `${isAmiss ? `${data.page?.heading ?? "No node answers"} · ` : ""}${page} · otpy observer`;
  update(main, [content(name), name === "process" && tracePanel(data), data && footer()]);
}

// A page is drawn only if a node has answered, and below the nodes that have not.
function content(name) {
  if (!data) return old && h("p", { class: "note warn wide" }, error ?? "The observer has not answered, so nothing is known of this page.");
  if (!data.page) return nobody(data);
  // The first page has a warning for each silent node.
  const missing = data.page.failed.filter((one) => name !== "cluster" || one.error !== "silent");
  return [failed(missing), SHOWN[name](data)];
}

function state() {
  if (!data) return old ? h("b", { class: "bad" }, "✕ no answer") : "…";
  if (old) return h("b", { class: "bad" }, `✕ old since ${clock(data.at)}`);
  if (!data.page) return h("b", { class: "bad" }, "✕ no node answers");
  const missing = data.page.failed.map((one) => shortNode(one.node));
  return [h("b", {}, "● live"), ` ${clock(data.at)}`, missing.length > 0 && h("span", { class: "up" }, ` without ${missing.join(", ")}`)];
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

const subjectOf = ({ name, query }) => JSON.stringify([name, query.of, query.key, query.class, query.incarnation]);

// Show the present address. If only a filter or the like has changed, the page stays until its new data comes.
function open(delay) {
  if (!(here().name in SHOWN)) return;
  closeDialog();
  if (!history.state) history.replaceState(Math.random(), "");
  if (visit !== history.state) {
    scrolls.set(visit, scrollWanted ?? scrollY);
    visit = history.state;
    scrollWanted = scrolls.get(visit) ?? null;
  }
  if (subject !== subjectOf(here())) {
    endTrace();
    main.replaceChildren();
    data = null;
    scrollTo(0, 0);
  }
  error = null;
  follow(delay);
  draw();
}

function follow(delay) {
  const { name, query } = here();
  let hasAnswered = false;
  const lose = () => {
    old = true;
    if (!hasAnswered) data = null; // it belongs to the previous address
    draw();
  };
  const receive = (news) => {
    error = news.error ?? null;
    if (error !== null) return lose();
    [data, old, hasAnswered] = [news, false, true];
    const exact = data.page && EXACT[name]?.(data.page, query);
    if (exact) return pin({ ...query, ...exact });
    draw();
    if (scrollWanted !== null) scrollTo(0, scrollWanted);
    scrollWanted = null;
  };
  subject = subjectOf({ name, query });
  listen(`live/${name}?${new URLSearchParams({ internal: "hide", ...query })}`, receive, lose, delay);
}

function pin(query) {
  history.replaceState(history.state, "", to(here().name, query));
  follow(0);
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

history.scrollRestoration = "manual"; // the browser would scroll before the page has its data
addEventListener("popstate", () => open(0));
addEventListener("moved", (event) => open(event.detail));
addEventListener("changed", draw);
open(0);
