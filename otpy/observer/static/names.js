// Names, leases, elections and groups, with their holders.

import { h } from "./dom.js";
import { here } from "./address.js";
import { breakable, filter, holder, none, pick, soft, table } from "./parts.js";
import { duration, number, shortNode } from "./words.js";

const KINDS = ["global", "lease", "pg", "horde", "registry", "raft", "table", "pubsub", "presence"];

export function names({ page }) {
  const { query } = here();
  const kinds = [...new Set([...KINDS, ...page.items.map((one) => one.kind), ...(query.kind ? [query.kind] : [])])]; // an election has the kind of its store
  const columns = [["Name", { class: "main" }], ["Kind", { class: "half" }], ["Holder", { class: "whole" }], ["Class", { class: "wrap half" }], ["Since", { class: "n" }], ["Token", { class: "n" }], ["Seen by", { class: "wrap whole" }]];
  const rest = page.total > page.items.length ? `${number(page.items.length)} of ${number(page.total)} are shown.` : "";
  return h("section", { class: "wide" }, h("h1", {}, "Names"),
    h("div", { class: "tools" }, filter(query.match, "Name, or a pattern with *"),
      pick("Kind", "kind", [["", "all kinds"], ...kinds.map((one) => [one, one])], query.kind ?? ""), soft(rest)),
    page.items.length === 0 ? h("p", { class: "empty" }, none(page, "No name matches.")) : table(columns, page.items.map((one) => {
      const missing = page.answered.filter((node) => !one.seen_by.includes(node));
      const apart = ["global", "lease"].includes(one.kind) && missing.length > 0;
      return [
        `${one.kind} ${one.scope} ${one.name} ${one.holder}`,
        h("span", {}, one.conflict && h("span", { class: "bad", title: "It has several holders." }, "! two holders: "), h("b", {}, breakable(one.name))),
        one.kind, has(one, page), h("span", {}, breakable(one.class) ?? soft("–")), one.seconds == null ? soft("–") : duration(one.seconds), one.token ?? soft("–"),
        h("span", { class: apart ? "up" : "soft" }, missing.length === 0 && page.failed.length === 0 && one.seen_by.length > 1 ? "all nodes" : one.seen_by.map(shortNode).join(", "), apart && ` – not by ${missing.map(shortNode).join(", ")}`),
      ];
    })));
}

function has(one, page) {
  if (one.holder == null) return soft(one.extent ?? (one.elsewhere ? "elsewhere" : page.failed.length > 0 ? "not known" : "nobody"));
  return h("div", { class: "holder" }, holder(one));
}
