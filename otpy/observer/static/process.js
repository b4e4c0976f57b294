// One process: what it does, what waits for it, its state and its past.

import { h } from "./dom.js";
import { to } from "./address.js";
import { doing, eventList, figures, link, nameOf, none, osProcess, pid, processTable, soft, text, title } from "./parts.js";
import { clock, duration, number, percent, rate, shortKey, shortNode, shortPid } from "./words.js";
import { stopButtons } from "./actions.js";
import { rowOfProcess, storedKeys } from "./stored.js";

export function process(data) {
  const { page, at } = data;
  if (page.gone) return gone(page);
  const stored = storedKeys(page.stored, at);
  const one = page.process;
  if (one) return one.alive ? [single(one, data), stored] : [stored, single(one, data)];
  return [(page.found.length > 0 || page.stored.items.length === 0) && list(page), stored];
}

// A pid that was typed means a process of the present incarnation, also in a bookmark or after a restart.
export const processAddress = (page, query) => page.is_pid && !query.incarnation && page.process?.incarnation && { incarnation: page.process.incarnation };

function single(one, data) {
  const label = nameOf(one) ?? one.class ?? shortPid(one.pid);
  return h("section", { class: "wide", key: "process" },
    h("h1", {}, label, soft(` ${one.class && one.class !== label ? `${one.class} ` : ""}${shortPid(one.pid)} on ${shortNode(one.node)}`)),
    one.alive ? alive(one, data) : dead(one),
    title("What happened to it"), eventList(one.events, "Its node remembers no event."));
}

// A process whose node has restarted, or does not answer.
function gone({ text: typed, gone: { node, has_restarted, events } }) {
  const name = shortNode(node);
  return h("section", { class: "wide" }, h("h1", {}, typed.includes("@") ? shortPid(typed) : typed),
    h("p", { class: "note warn" }, has_restarted ? `${name} has restarted, so this process has ended. Its number may belong to another process now.` : `It is not known whether this process still runs, because ${name} does not answer.`),
    events.length > 0 && [title("What happened to it"), eventList(events)]);
}

function list(page) {
  const section = (heading, ...rest) => h("section", { class: "wide" }, h("h1", {}, heading), rest);
  const [count, wanted] = [page.found.length, shortKey(page.text)];
  if (!page.text) return section("Find a process", soft("Type a name, a key, a class or a pid such as b.40 into the field at the top."));
  if (page.is_key) return section(`The key ${wanted}`, count > 0 ? processTable(page.found) : soft(none(page, "No process and no stored key was found for it.")));
  if (count === 0) return section(`Search for ${wanted}`, soft(none(page, "There is no such process or key. A process may have ended long ago, since events are kept for a while only.")));
  return section(`${number(count)} ${count === 1 ? "process fits" : "processes fit"} ${wanted}`, processTable(page.found));
}

function alive(one, { allowed, at: now, nodes }) {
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
    h("div", { class: "relations" }, relation("Links", one.links, one, nodes), relation("Monitors", one.monitors, one, nodes), relation("Monitored by", one.monitored_by, one, nodes),
      // Unlike a link or a monitor, an ancestor stays after its node has restarted.
      relation("Ancestors", one.ancestors, one, [])),
  ];
}

function dead(one) {
  const report = one.report?.data;
  return [
    h("p", { class: "note warn" }, report ? `It crashed at ${clock(one.report.at)}. ` : "It has ended. ",
      (one.name ?? one.class) && link(to("process", { of: one.name ?? one.class }), `Search for ${one.name ?? one.class}`)),
    report && text([`${report.error}: ${report.text}`, ...(report.stack ?? []), ...(report.causes ?? []).map((cause) => `Caused by ${cause}`)].join("\n")),
  ];
}

const placeOf = (text) => text.slice(0, text.lastIndexOf("."));

function relation(name, others, own, nodes) {
  const incarnation = (other) => (placeOf(other) === placeOf(own.pid) ? own : nodes.find((one) => one.node === placeOf(other)))?.incarnation;
  return others?.length > 0 && h("div", {}, title(name), h("p", {}, others.map((one) => [/@.*\.\d+$/.test(one ?? "") ? pid(one, incarnation(one)) : one, " "])));
}
