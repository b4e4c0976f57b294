// The saved tasks of all hordes: their counts, a list of some of them, and the page of one task.

import { h } from "./dom.js";
import { here, to, toKey, toTask } from "./address.js";
import { functionButtons, taskButtons } from "./actions.js";
import { isCurrent } from "./live.js";
import { breakable, figures, filter, link, none, soft, table, text, title } from "./parts.js";
import { moment } from "./stored.js";
import { number, plural, shortKey } from "./words.js";

// Maps each state of a task to its CSS class and its tooltip.
const STATES = {
  failed: ["bad", "No longer attempted"],
  stuck: ["bad", "Still attempted, but without progress"],
  running: ["good", "An attempt is under way"],
  waiting: ["", "Due, and waiting for its turn"],
  retrying: ["up", "An attempt has failed, and the next one is planned"],
  scheduled: ["", "Not due yet"],
};

const selected = new Set(); // the ids of the tasks whose boxes are ticked
const commands = new Map(); // the last command of this visitor for each task, by its id
let lastSeen = null; // the task whose page was last shown

for (const name of ["moved", "popstate"]) addEventListener(name, () => selected.clear());
addEventListener("done", ({ detail: order }) => {
  for (const id of order.ids?.split(" ") ?? []) {
    commands.set(id, order.how);
    selected.delete(id);
  }
});

export function tasks({ page, allowed, at }) {
  const may = allowed.includes("tasks");
  const notes = page.notes.map((note) => h("p", { class: "note warn", key: note }, note));
  return h("section", { class: "wide tasks" }, page.of ? [notes, taskPage(page, may, at)] : [h("h1", {}, "Tasks"), notes, overview(page, may, at)]);
}

// With the row of a task, its page can tell that the task has ended.
export const taskAddress = ({ task }, query) => task && !query.row && { horde: task.horde, row: task.row_id };

const isChangeable = (one) => one.is_troubled || one.state === "retrying";
const capital = (word) => word[0].toUpperCase() + word.slice(1);
const state = (one) => h("span", { class: STATES[one.state][0], title: STATES[one.state][1] }, one.state);
const key = (one) => [link(toKey(one), shortKey(one.key_label)), h("span", { class: "below soft" }, breakable(one.class))];
const next = (one, now) => (one.next_attempt == null ? soft("–") : moment(one.next_attempt, now));

function overview(page, may, now) {
  if (page.hordes.length === 0) return h("p", { class: "soft" }, "No node that answers runs a horde with a store.");
  const isPartial = page.at_least.length > 0;
  if (page.counts.length === 0 && !isPartial) return h("p", { class: "soft" }, none(page, "There are no saved tasks. A task is removed as soon as it has finished."));
  return [
    title("By function", isPartial && "Only the first keys were read, so there may be more tasks and functions."),
    counts(page, may),
    list(page, may, now),
  ];
}

function counts(page, may) {
  // These buttons ignore the filter, so they are not offered beside one.
  const hasActions = may && !here().query.match && page.counts.some((row) => row.failed > 0);
  const columns = [["Function", { class: "main" }], ...page.states.map((one) => [capital(one), { class: "n", title: STATES[one][1] }]), ...(hasActions ? [["Failed tasks", { class: "whole all" }]] : [])];
  return table(columns, page.counts.map((row) => [
    `${row.node} ${row.horde} ${row.function}`,
    [h("b", {}, breakable(row.function)), soft(` in ${row.horde}`)],
    ...page.states.map((one) => count(row, one)),
    ...(hasActions ? [row.failed > 0 && functionButtons(row, amount(row, "failed"))] : []),
  ]));
}

const amount = (row, one) => `${row.at_least.includes(one) ? "at least " : ""}${number(row[one])}`;

function count(row, one) {
  if (row[one] === 0) return row.at_least.includes(one) ? h("span", { class: "soft", title: "None among the keys that were read" }, "–") : soft("0");
  return link(to("tasks", { horde: row.horde, function: row.function, state: one }), amount(row, one), { class: `count ${STATES[one][0]}` });
}

function list(page, may, now) {
  const { query } = here();
  const ids = page.items.filter((one) => may && isChangeable(one)).map((one) => one.id);
  for (const id of selected) if (!ids.includes(id)) selected.delete(id);
  const hasNext = page.items.some((one) => one.next_attempt != null);
  const columns = [["Task", { class: "main" }], ["Key", { class: "wrap half" }], ["State"], ["Attempts", { class: "n" }], ...(hasNext ? [["Next attempt", { class: "wrap whole" }]] : []), ["Last error", { class: "wrap whole" }]];
  const rows = page.items.map((one) => [
    one.id,
    h("div", { class: "ticked" }, ids.includes(one.id) && box([one.id], `Select ${one.name} of ${one.key_label}`),
      h("span", {}, h("b", {}, link(toTask(one.id, one.horde, one.row_id), breakable(one.name))), h("code", { class: "below soft" }, one.id))),
    key(one), state(one), number(one.attempts), ...(hasNext ? [next(one, now)] : []),
    one.last_error ? h("code", {}, one.last_error) : soft("–"),
  ]);
  const heading = `${query.state ? capital(query.state) : "Failed and stuck"} tasks${query.function ? ` of ${query.function}` : ""}${query.horde ? ` in ${query.horde}` : ""}`;
  const total = `${page.at_least.includes(query.state ?? "failed") ? "at least " : ""}${plural(page.total, "task")}`;
  return [
    title(heading, rows.length < page.total ? `${rows.length} of ${total}` : total, (query.state || query.function || query.horde) && link(to("tasks"), "All failed and stuck tasks")),
    h("div", { class: "tools", key: heading }, filter(query.match, "An id, or part of a key or error"),
      ids.length > 0 && [h("label", { class: "ticked" }, box(ids), `Select all ${ids.length}`), taskButtons([...selected], query.state, plural(selected.size, "task"))]),
    rows.length ? table(columns, rows) : h("p", { class: "sheet empty" }, none(page, page.at_least.includes(query.state ?? "failed") ? "No such task is among those that were read." : "No such task was found.")),
  ];
}

function box(ids, label) {
  const onchange = (event) => {
    for (const id of ids) selected[event.target.checked ? "add" : "delete"](id);
    dispatchEvent(new Event("changed"));
  };
  return h("input", { type: "checkbox", "aria-label": label, checked: ids.every((id) => selected.has(id)), disabled: !isCurrent(), onchange });
}

// The heading and the text for a task that the page does not have.
function absent(page) {
  if (!page.has_ended) {
    const isUnread = page.failed.length > 0 || page.notes.length > 0 || page.hordes.length === 0;
    if (isUnread) return ["The task cannot be read", "It is not known whether it still exists, because its horde or its store has not answered."];
    return ["The task is not among those that were read", [h("code", {}, "otpy tasks --show ID"), " searches all tasks."]];
  }
  const command = commands.get(page.of);
  if (command === "discard") return ["The task was discarded", "It has been removed for good."];
  // A task that fails for good stays in the store, unless its on_error handles the failure.
  if (command === "retry" && lastSeen?.id === page.of && lastSeen.has_on_error === false) {
    return ["The task has succeeded", "It has left the store since you retried it, and a failure would have kept it there. Only a task that was removed on purpose meanwhile would look the same."];
  }
  return ["The task has ended", "It is no longer stored. So it has succeeded, its on_error has handled its failure, or somebody has removed it."];
}

function taskPage(page, may, now) {
  const one = page.task;
  const back = h("p", {}, link(to("tasks"), "All tasks"));
  if (!one) {
    const [heading, why] = absent(page);
    return [h("h1", {}, heading), h("p", { class: "soft" }, why), back];
  }
  lastSeen = one;
  const noButtons = may && !isChangeable(one) && " You can retry or discard a task here after an attempt has failed.";
  return [
    h("h1", {}, one.name, soft(` ${one.id}`)),
    h("p", { class: "soft" }, `${STATES[one.state][1]}.`, noButtons),
    may && isChangeable(one) && taskButtons([one.id], one.state, `${one.name} of ${shortKey(one.key_label)}`),
    figures([["State", state(one)], ["Key", key(one)], ["Horde", one.horde], ["Attempts", number(one.attempts)], ["Next attempt", next(one, now)]]),
    title("Arguments"),
    one.arguments.length > 0 ? text(one.arguments.join("\n")) : soft("It has none."),
    one.last_error && [title("Last error"), text(one.last_error)],
    one.last_error && [title("Last frames"), one.frames ? text(one.frames) : soft("No traceback was saved for this error.")],
    one.state === "stuck" && h("p", { class: "soft" }, "To end this task through its on_error, run ", h("code", {}, `otpy tasks --fail ${one.id}`), "."),
    back,
  ];
}
