// What the store of a horde has of a key.

import { h } from "./dom.js";
import { figures, soft, text, title } from "./parts.js";
import { clock, duration, number, plural, shortKey } from "./words.js";

// The keys that a search has found. `now` is in seconds.
export const storedKeys = ({ items, failed }, now) => [
  items.map((one) => h("section", { class: "wide", key: one.id },
    h("h1", {}, shortKey(one.key_label), soft(` ${one.class}, stored in the horde ${one.horde}`)), row(one, now, true))),
  failed && h("p", { class: "note warn wide" }, `Stored keys may be missing: ${failed}.`),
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
];

const moment = (at, now) => [clock(at), soft(at > now ? ` in ${duration(at - now)}` : ` ${duration(now - at)} ago`)];
