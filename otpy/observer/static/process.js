// One process: what it does, what waits for it, its state and its past.

import { h } from "./dom.js";
import { to } from "./address.js";
import { doing, eventList, failed, figures, link, nameOf, osProcess, pid, processTable, soft, text, title } from "./parts.js";
import { clock, duration, number, percent, rate, shortNode, shortPid } from "./words.js";
import { stopButtons, tracePanel } from "./actions.js";
import { rowOfProcess, storedKeys } from "./stored.js";

export function process({ page, allowed, at }) {
  const stored = storedKeys(page.stored, at);
  const one = page.process;
  if (one) return one.alive ? [single(one, allowed, at), stored] : [stored, single(one, allowed, at)];
  return [(page.found.length > 0 || page.stored.items.length === 0) && list(page), stored];
}

function single(one, allowed, now) {
  const label = nameOf(one) ?? one.class ?? shortPid(one.pid);
  return h("section", { class: "wide" },
    h("h1", {}, label, soft(` ${one.class && one.class !== label ? `${one.class} ` : ""}${shortPid(one.pid)} on ${shortNode(one.node)}`)),
    one.alive ? alive(one, allowed, now) : dead(one),
    title("What happened to it"), eventList(one.events));
}

function list(page) {
  if (!page.text) return h("section", { class: "wide" }, h("h1", {}, "Find a process"), soft("Type a name, a key, a class or a pid such as b.40 into the field at the top."));
  if (page.found.length === 0) return h("section", { class: "wide" }, h("h1", {}, `No process ${page.text}`), soft("It may have ended long ago. Events are kept for a while only."), failed(page.failed));
  return h("section", { class: "wide" }, h("h1", {}, `${number(page.found.length)} processes fit ${page.text}`), processTable(page.found));
}

function alive(one, allowed, now) {
  const facts = [
    ["Does", doing(one)],
    ["Busy", percent(one.busy_ratio)],
    ["Messages", `${rate(one.messages_per_second)} a second, ${number(one.messages_handled)} in all`],
    ["Waiting", h("span", { class: one.queued_change > 0 ? "up" : "" }, number(one.queued))],
    ["Restarts", number(one.restarts)],
    ["Up", duration(one.uptime_seconds)],
    ["Kind", one.os_process ? h("span", {}, "isolated", osProcess(one)) : one.kind],
    ["Traps exits", one.trap_exit ? "yes" : "no"],
  ];
  if (one.gil) facts.push(["GIL", one.gil.replaceAll("_", " ")]);
  const waiting = Object.entries(one.messages ?? {}).slice(0, 12);
  return [
    allowed.includes("stop") && stopButtons(one),
    figures(facts),
    title("State", one.status),
    one.state_error ? h("p", { class: "note warn" }, `The state is not known: it ${one.state_error}.`) : text(one.state ?? "A plain function has no state to show."),
    rowOfProcess(one, now),
    one.stack.length > 0 && [title("Stack", "the innermost call first"), text(one.stack.join("\n"))],
    waiting.length > 0 && [title("Queued messages"), text(waiting.map(([kind, count]) => `${number(count)} × ${kind}`).join("\n"))],
    one.ends.length > 0 && [title("Why it was restarted"), text(one.ends.toReversed().map(([at, why]) => `${clock(at)}  ${why}`).join("\n"))],
    h("div", { class: "relations" }, relation("Links", one.links), relation("Monitors", one.monitors), relation("Monitored by", one.monitored_by), relation("Ancestors", one.ancestors)),
    allowed.includes("trace") && tracePanel(one.pid),
  ];
}

function dead(one) {
  const report = one.report?.data;
  return [
    h("p", { class: "note warn" }, report ? `It crashed at ${clock(one.report.at)}. ` : "It has ended. ",
      (one.name ?? one.class) && link(to("process", { of: one.name ?? one.class }), `See what runs as ${one.name ?? one.class} now`)),
    report && text(`${report.error}: ${report.text}\n${(report.stack ?? []).join("\n")}`),
  ];
}

const relation = (name, pids) => pids?.length > 0 && h("div", {}, title(name), h("p", {}, pids.map((one) => [/@.*\.\d+$/.test(one ?? "") ? pid(one) : one, " "])));
