// What a visitor may change. Each action is asked for twice, and the node logs who did it.

import { h } from "./dom.js";
import { actionButton as button, confirm } from "./dialog.js";
import { soft } from "./parts.js";
import { shortNode, shortPid } from "./words.js";

const LEVELS = ["DEBUG", "INFO", "WARNING"];
const STOPS = [["Stop", "stop", "It stops gracefully."], ["Kill", "kill", "It ends at once, without terminate."]];

export function stopButtons(one) {
  const label = `${one.name ?? one.class ?? "process"} ${shortPid(one.pid)}`;
  return h("p", { class: "acts" }, STOPS.map(([text, how, consequence]) => {
    const endsTree = one.ends_tree[how];
    const warning = endsTree && [h("b", {}, `This can end the node ${shortNode(one.node)}.`), " It takes down the top of a supervision tree, which no supervisor starts again. A node exits when its tree has ended."];
    const sequel = endsTree ? "" : one.supervisor ? " Its supervisor may start it again." : " It has no supervisor.";
    const order = { of: one.pid, incarnation: one.incarnation, how };
    return button(`${text}…`, () => ask(`${text} ${label}?`, consequence + sequel, `${text} it`, "stop", order, warning));
  }));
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

// `state` is the state in which the visitor sees the tasks.
export const taskButtons = (ids, state, label) => h("p", { class: "acts" }, TASK_ACTIONS.map(([text, how, consequence]) =>
  button(`${text}…`, () => ask(`${text} ${label}?`, consequence, text, "tasks", { how, state, ids: ids.join(" ") }), { disabled: ids.length === 0 })));

export const functionButtons = ({ node, horde, function: name, failed, at_least }, amount) => h("p", { class: "acts" }, TASK_ACTIONS.map(([text, how, consequence]) =>
  button(`${text} all…`, () => ask(`${text} all failed tasks of ${name} in ${horde} (${amount})?`, consequence, text, "tasks", { how, node, horde, function: name, most: at_least.includes("failed") ? "" : failed }), { "aria-label": `${text} all failed tasks of ${name}` })));

export function levels(nodes) {
  const choose = (name, label, options) => h("select", { name, "aria-label": label }, options.map(([value, text]) => h("option", { key: value, value }, text)));
  const sent = (event) => {
    event.preventDefault();
    const { node, level } = Object.fromEntries(new FormData(event.target));
    ask(`Log from ${level} on at ${shortNode(node)}?`, "This lasts until the node stops, or somebody changes it again.", "Set it", "log-level", { node, level });
  };
  return h("form", { class: "acts", onsubmit: sent }, soft("Log level of"), choose("node", "Node", nodes.filter((one) => one.silent_since == null).map((one) => [one.node, shortNode(one.node)])),
    choose("level", "Level", LEVELS.map((one) => [one, one.toLowerCase()])), button("Set…", null, { type: "submit" }));
}

// Ask a second time, then do it and show the result.
function ask(question, consequence, yes, action, order, warning) {
  confirm({ question, warning, consequence, yes, act: () => send(action, order) });
}

async function send(action, order) {
  try {
    const answer = await fetch(`act/${action}`, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(order) });
    if (answer.status >= 500) throw new Error(answer.statusText);
    const result = answer.ok ? await answer.json() : { error: (await answer.text()).trim().replace(/\.$/, "") };
    if (result.done) dispatchEvent(new CustomEvent("done", { detail: order }));
    return result.text ?? (result.done ? "Done." : `It was not done: ${result.error}.`);
  } catch {
    return "It is not known whether it was done, because the observer does not answer.";
  }
}
