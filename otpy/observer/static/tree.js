// Supervision trees. A branch shows its children when it is opened.

import { h } from "./dom.js";
import { change, here, to } from "./address.js";
import { breakable, doing, link, nodePick, osProcess, pid, soft, title } from "./parts.js";
import { duration, number, plural, rate, shortNode } from "./words.js";

export function tree({ page, nodes }) {
  return h("section", { class: "wide" }, h("h1", {}, "Supervision tree"), title("Node", nodePick(nodes, page.node, false)), trees(page));
}

export const trees = (page) => h("div", { class: "sheet" }, page.items.length === 0 && h("p", { class: "empty" }, page.answered.length > 0 ? "This node has no supervisors." : `The tree of ${shortNode(page.node)} is not known, because it does not answer.`), page.items.length > 0 && h("ul", { class: "tree" }, page.items.map((one) => branch(one, page))));

function branch(one, page) {
  const children = page.branches[one.pid] ?? one.children;
  const closed = one.kind === "supervisor" && one.children === null && one.pid;
  const name = one.key != null ? `${one.class} ${one.key_label}` : one.name ?? one.class ?? one.id;
  const label = one.count > 1 ? link(to("processes", { node: page.node, match: one.class, internal: "show" }), `${number(one.count)} × ${one.class}`)
    : one.kind === "supervisor" ? h("b", {}, breakable(name)) : h("span", {}, breakable(name));
  return h("li", { key: one.pid ?? one.id ?? one.class },
    h("div", { class: "row" },
      h("span", {}, closed && toggle(one.pid, Boolean(page.branches[one.pid]), name), label),
      one.count > 1 ? h("span", {}) : pid(one.pid, page.incarnation),
      h("span", {}, about(one))),
    children?.length > 0 && h("ul", {}, children.map((child) => branch(child, page))));
}

function toggle(id, open, name) {
  const toggled = () => {
    const now = new Set((here().query.open ?? "").split(",").filter(Boolean));
    if (!now.delete(id)) now.add(id);
    change({ open: [...now].join(",") });
  };
  return h("button", { type: "button", class: "toggle", "aria-expanded": String(open), "aria-label": `Children of ${name}`, onclick: toggled }, open ? "▾" : "▸");
}

function about(one) {
  const parts = [];
  if (one.strategy) parts.push(soft(`${one.strategy.replaceAll("_", " ")}, gives up after ${plural(one.max_restarts, "restart")} in ${duration(one.max_seconds)}`));
  else if (one.count > 1) parts.push(soft(one.started_per_second ? `${rate(one.started_per_second)} started a second` : "one line for all"));
  else parts.push(doing({ doing: one.doing }));
  if (one.keys) parts.push(soft(`, keys ${one.keys.join(", ")}, …`));
  parts.push(osProcess(one));
  if (one.queued > 0) parts.push(`, ${plural(one.queued, "message")} waiting`);
  if (one.restarts > 0) {
    const ago = one.last_end == null ? "" : ` ${duration(Math.max(0, Date.now() / 1000 - one.last_end))} ago`;
    const times = one.restarts > 1 ? ` (${plural(one.restarts, "time")})` : "";
    parts.push(", ", h("span", { class: "up" }, `restarted${ago}${times}`), one.last_reason && [": ", h("code", { class: "bad" }, one.last_reason)]);
  }
  return parts;
}
