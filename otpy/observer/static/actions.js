// What a visitor may change. Each action is asked for twice, and the node logs who did it.

import { h, update } from "./dom.js";
import { ERRORS, soft, title } from "./parts.js";
import { clock, duration, shortNode, shortPid } from "./words.js";

const LEVELS = ["DEBUG", "INFO", "WARNING"];
const MAX_TRACED_MESSAGES = 100;

const button = (text, onclick, attributes = {}) => h("button", { type: "button", class: "act", onclick, ...attributes }, text);

export function stopButtons(one) {
  const label = `${one.name ?? one.class ?? "process"} ${shortPid(one.pid)}`;
  const stop = () => ask(`Stop ${label}?`, "It stops gracefully. Its supervisor may start it again.", "Stop it", "stop", { of: one.pid });
  const kill = () => ask(`Kill ${label}?`, "It ends at once, without terminate. Its supervisor may start it again.", "Kill it", "stop", { of: one.pid, how: "kill" });
  return h("p", { class: "acts" }, button("Stop…", stop), button("Kill…", kill));
}

export function cronButtons({ name, node, cron, paused }) {
  const action = (text, question, consequence, how) => button(`${text}…`, () => ask(question, consequence, text, "cron", { node, cron, entry: name, how }), { "aria-label": `${text}: ${name}` });
  return h("p", { class: "acts" },
    action("Run now", `Run ${name} now?`, "It runs once on a node that has its job. Its planned runs stay as they are.", "run"),
    paused ? action("Resume", `Resume ${name}?`, "Its runs are planned again, from now on.", "resume")
      : action("Pause", `Pause ${name}?`, "No node plans further runs until it is resumed. A run that has begun continues.", "pause"));
}

const TASK_ACTIONS = [
  ["Retry", "retry", "A retried task is due at once, and its attempts are counted from zero. This may repeat an effect."],
  ["Discard", "discard", "A discarded task is removed for good. Neither its then nor its on_error is called."],
];

export const taskButtons = (ids, label) => h("p", { class: "acts" }, TASK_ACTIONS.map(([text, how, consequence]) =>
  button(`${text}…`, () => ask(`${text} ${label}?`, consequence, text, "tasks", { how, ids: ids.join(" ") }), { disabled: ids.length === 0 })));

export const functionButtons = ({ node, horde, function: name }, amount) => h("p", { class: "acts" }, TASK_ACTIONS.map(([text, how, consequence]) =>
  button(`${text} all…`, () => ask(`${text} all failed tasks of ${name} (${amount})?`, consequence, text, "tasks", { how, node, horde, function: name }), { "aria-label": `${text} all failed tasks of ${name}` })));

export function levels(nodes) {
  const choose = (name, label, options) => h("select", { name, "aria-label": label }, options.map(([value, text]) => h("option", { key: value, value }, text)));
  const sent = (event) => {
    event.preventDefault();
    const { node, level } = Object.fromEntries(new FormData(event.target));
    ask(`Log from ${level} on at ${shortNode(node)}?`, "This lasts until the node stops, or somebody changes it again.", "Set it", "log-level", { node, level });
  };
  return h("form", { class: "acts", onsubmit: sent }, soft("Log level of"), choose("node", "Node", nodes.map((one) => [one.node, shortNode(one.node)])),
    choose("level", "Level", LEVELS.map((one) => [one, one.toLowerCase()])), h("button", { class: "act" }, "Set…"));
}

// Ask a second time, then do it and show the result.
function ask(question, consequence, yes, action, order) {
  const dialog = document.querySelector("dialog");
  const show = (text, ...buttons) => update(dialog, [h("h2", {}, question), h("p", { role: "status" }, text), h("p", { class: "acts" }, buttons)]);
  const close = (text) => button(text, () => dialog.close());
  const act = async () => {
    show("Working… This goes on if you close the dialog.", close("Close"));
    const result = await send(action, order);
    if (dialog.asked === order) show(result.text ?? (result.done ? "Done." : `It was not done: ${result.error}.`), close("Close"));
  };
  show(consequence, button(yes, act, { class: "act sure" }), close("Cancel"));
  // Remember the current action, so that an earlier action's late result cannot replace its text.
  dialog.asked = order;
  dialog.showModal();
}

async function send(action, order) {
  try {
    const answer = await fetch(`act/${action}`, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(order) });
    return answer.ok ? await answer.json() : { done: false, error: await answer.text() };
  } catch {
    return { done: false, error: "the observer does not answer" };
  }
}

// A trace that ends with the page, or when its process is shown no more.
let trace = null;

export function endTrace() {
  trace?.source.close();
  trace = null;
}

export function tracePanel(pid) {
  if (trace && trace.pid !== pid) endTrace();
  const begin = (event) => {
    event.preventDefault();
    const match = new FormData(event.target).get("match");
    const dialog = document.querySelector("dialog");
    const start = button("Trace it", () => { dialog.close(); follow(pid, match); }, { class: "act sure" });
    update(dialog, [h("h2", {}, `Trace ${shortPid(pid)}?`), h("p", {}, "Its messages are shown here. The trace ends after 100 of them, when more than 20 come in a second, or with this page."), h("p", { class: "acts" }, start, button("Cancel", () => dialog.close()))]);
    dialog.showModal();
  };
  const items = trace?.items ?? [];
  return h("div", {}, title("Trace", trace?.ended ?? (trace ? "runs" : "its messages, live")),
    trace && !trace.ended ? h("p", { class: "acts" }, button("Stop the trace", () => { trace.source.close(); trace.ended = "ended by you"; draw(); }))
      : h("form", { class: "acts", onsubmit: begin }, h("input", { name: "match", "aria-label": "Only messages with", placeholder: "Only messages with…" }), h("button", { class: "act" }, "Trace…")),
    items.length > 0 && h("pre", { class: "sheet", tabindex: 0 }, items.map(line).join("\n")));
}

const draw = () => dispatchEvent(new Event("changed"));

function follow(pid, match) {
  const source = new EventSource(`live/trace?${new URLSearchParams({ of: pid, match })}`);
  trace = { pid, source, items: [], ended: null };
  const mine = trace;
  source.onmessage = (event) => {
    const item = JSON.parse(event.data);
    if ("ended" in item) {
      const why = { count: `ended after ${MAX_TRACED_MESSAGES} messages`, rate: "ended: more than 20 messages in a second", ended: "ended with the process" };
      mine.ended = ERRORS[item.error] ?? item.error ?? why[item.ended] ?? "ended";
      source.close();
    } else {
      mine.items.push(item);
    }
    draw();
  };
  source.onerror = () => { source.close(); mine.ended ??= "ended: the observer does not answer"; draw(); };
  draw();
}

function line({ at, kind, message, peer, seconds }) {
  const time = `${clock(at)}.${String(Math.floor((at % 1) * 1000)).padStart(3, "0")}`;
  const other = peer ? ` ${kind === "reply" ? "to" : "from"} ${shortPid(peer)}` : "";
  return `${time}  ${kind.padEnd(5)}  ${message}${other}${seconds == null ? "" : `, ${duration(seconds)}`}`;
}
