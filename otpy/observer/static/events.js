// What happened on all nodes, the latest first.

import { h } from "./dom.js";
import { change, here } from "./address.js";
import { eventList, filter, none, soft } from "./parts.js";
import { number, plural } from "./words.js";

export function events({ page }) {
  const { query } = here();
  const kinds = h("select", { "aria-label": "Kind of event", onchange: (event) => change({ event: event.target.value }) },
    ["", ...new Set([...page.kinds, ...(query.event ? [query.event] : [])])].map((one) => h("option", { key: one, value: one, selected: one === (query.event ?? "") }, one || "all kinds")));
  const shown = page.total > page.items.length ? `the latest ${number(page.items.length)} of ${number(page.total)}` : plural(page.total, "event");
  return h("section", { class: "wide" }, h("h1", {}, "Events"),
    h("div", { class: "tools" }, filter(query.match, "Any word"), kinds, soft(shown)), eventList(page.items, none(page, query.match || query.event ? "None of the events that the nodes remember matches." : "Nothing yet.")));
}
