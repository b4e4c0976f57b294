// What every page shows while no node answers.

import { h } from "./dom.js";
import { eventList, soft, title } from "./parts.js";
import { clock, shortNode } from "./words.js";

export function nobody({ nodes, events }) {
  const since = (one) => (one.silent_since == null ? "cannot be reached" : `has not answered since ${clock(one.silent_since)}`);
  return h("section", { class: "wide", key: "nobody" },
    h("h1", {}, "No node answers"),
    soft(`${nodes.length > 0 ? "Nothing is known of this page" : "No node has been found"}. It updates as soon as a node answers.`),
    nodes.map((one) => h("p", { class: "note warn" }, h("b", {}, shortNode(one.node)), ` ${since(one)}.`)),
    events.length > 0 && [title("What happened before"), eventList(events)]);
}
