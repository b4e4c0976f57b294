// The trace of a process. It stays on the screen until you leave the page, even if the process or its node ends.

import { h } from "./dom.js";
import { confirm } from "./dialog.js";
import { isCurrent } from "./live.js";
import { ERRORS, title } from "./parts.js";
import { clock, duration, shortPid } from "./words.js";

const ENDS = { count: "ended after 100 messages", rate: "ended: more than 20 messages in a second", ended: "ended with the process" };
const CONSEQUENCE = "Its messages are shown here. The trace ends after 100 of them, when more than 20 come in a second, or with this page.";

let trace = null;

const draw = () => dispatchEvent(new Event("changed"));

export function endTrace() {
  trace?.source.close();
  trace = null;
}

export function tracePanel(data) {
  const one = data?.page?.process;
  const isRunning = trace !== null && !trace.ended;
  const mayBegin = Boolean(one?.alive) && data.allowed.includes("trace");
  if (!trace && !mayBegin) return null;
  const submitted = (event) => {
    event.preventDefault();
    if (isRunning) return finish(trace, "ended by you");
    const match = new FormData(event.target).get("match");
    confirm({ question: `Trace ${shortPid(one.pid)}?`, consequence: CONSEQUENCE, yes: "Trace it", act: () => follow(one, match) });
  };
  return h("section", { class: "wide", key: "trace" },
    trace ? title(`Trace of ${shortPid(trace.pid)}`, trace.ended ?? "runs") : title("Trace", "its messages, live"),
    // One button begins and stops the trace, so that it keeps the focus.
    (isRunning || mayBegin) && h("form", { class: "acts", onsubmit: submitted },
      h("input", { name: "match", "aria-label": "Only messages with", placeholder: "Only messages with…", readonly: isRunning }),
      h("button", { class: "act", disabled: !isRunning && !isCurrent() }, isRunning ? "Stop the trace" : "Trace…")),
    trace?.items.length > 0 && h("pre", { class: "sheet", key: "lines", tabindex: 0 }, trace.items.map(line).join("\n")));
}

function follow({ pid, incarnation }, match) {
  endTrace();
  const source = new EventSource(`live/trace?${new URLSearchParams({ of: pid, incarnation, match })}`);
  const mine = trace = { pid, source, items: [], ended: null };
  source.onmessage = (event) => {
    const item = JSON.parse(event.data);
    if ("ended" in item) return finish(mine, whyEnded(item));
    mine.items.push(item);
    draw();
  };
  source.onerror = () => finish(mine, "ended: the observer does not answer");
  draw();
}

function whyEnded({ ended, error, reason }) {
  if (error) return `ended: ${error in ERRORS ? `its node ${ERRORS[error]}` : error}`;
  return `${ENDS[ended ?? "ended"] ?? "ended"}${reason ? `: ${reason}` : ""}`;
}

function finish(one, why) {
  one.source.close();
  one.ended ??= why;
  draw();
}

function line({ at, kind, message, peer, seconds }) {
  const time = `${clock(at)}.${String(Math.floor((at % 1) * 1000)).padStart(3, "0")}`;
  const other = peer ? ` ${kind === "reply" ? "to" : "from"} ${shortPid(peer)}` : "";
  return `${time}  ${kind.padEnd(5)}  ${message}${other}${seconds == null ? "" : `, ${duration(seconds)}`}`;
}
