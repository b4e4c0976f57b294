// What the store of a horde has of a key.

import { h } from "./dom.js";
import { toTask } from "./address.js";
import { figures, link, soft, table, text, title } from "./parts.js";
import { clock, duration, number, plural, shortKey } from "./words.js";

// The keys that a search has found. `now` is in seconds.
export const storedKeys = ({ items, failed }, now) => [
  items.map((one) => h("section", { class: "wide", key: one.id },
    h("h1", {}, shortKey(one.key_label), soft(` ${one.class}, stored in the horde ${one.horde}`)), row(one, now, true))),
  failed && h("p", { class: "note warn wide", key: "store" }, `Stored keys may be missing: ${failed}.`),
];

// The row of a running key. It includes the state if the process is silent.
export const rowOfProcess = ({ stored, state }, now) => stored && [
  title("In the store"),
  stored.items.map((one) => row(one, now, state == null)),
  stored.failed ? h("p", { class: "note warn" }, `The store cannot be read: ${stored.failed}.`) : stored.items.length === 0 && soft("This key has not been saved yet."),
];

const row = (one, now, withState) => [
  one.failures != null && figures([
    ["Alarm", one.alarm == null ? "none" : moment(one.alarm, now)],
    ["Failures of the alarm", h("span", { class: one.failures > 0 ? "up" : "" }, number(one.failures))],
    ["Last save", one.saved_at == null ? "–" : moment(one.saved_at, now)],
    ["Size", one.state_bytes == null ? "–" : plural(one.state_bytes, "byte")],
  ]),
  one.error ? h("p", { class: "note warn" }, `This key is unreadable: ${one.error}.`) : withState && [title("Saved state"), text(one.state)],
  one.is_deleting && h("p", { class: "note" }, "This key is deleted when its tasks have ended."),
  one.tasks?.length > 0 && tasks(one, now),
];

const MAX_TASKS = 20;
const TASK_COLUMNS = [["Task", { class: "main" }], ["Status"], ["Attempts", { class: "n" }], ["Next attempt", { class: "wrap" }], ["Last error", { class: "wrap whole" }]];

const tasks = ({ tasks: all, horde, id }, now) => [
  title("Tasks", all.length > MAX_TASKS && `${MAX_TASKS} of ${number(all.length)}; otpy tasks lists all`),
  table(TASK_COLUMNS, all.slice(0, MAX_TASKS).map((one) => [
    one.id,
    h("span", {}, h("b", {}, link(toTask(one.id, horde, id), one.name)), h("code", { class: "soft below" }, one.id)),
    h("span", { class: one.is_troubled ? "bad" : "" }, one.status),
    number(one.attempts),
    one.next_attempt == null ? soft("–") : moment(one.next_attempt, now),
    one.last_error ?? soft("–"),
  ])),
  all[0].is_troubled && h("p", { class: "soft" }, "Click a task to see why it fails. Its page or ", h("code", {}, "otpy tasks"), " can retry or discard it."),
];

export const moment = (at, now) => [clock(at), soft(at > now ? ` in ${duration(at - now)}` : ` ${duration(now - at)} ago`)];
