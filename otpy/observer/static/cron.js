// The entries of cron with their health and their last runs, and the page of one entry.

import { h } from "./dom.js";
import { here, to } from "./address.js";
import { cronButtons } from "./actions.js";
import { breakable, eventList, filter, link, none, soft, table, title } from "./parts.js";
import { clock, duration, plural, shortNode } from "./words.js";

const BARS = 20; // runs in a chart
// For each health its sign, its class and what it means.
const HEALTH = {
  ok: ["●", "good", "Its last run succeeded"],
  new: ["○", "soft", "It has not run yet"],
  running: ["▶", "good", "It is running"],
  paused: ["‖", "up", "No runs are planned until it is resumed"],
  failing: ["✕", "bad", "Its last attempt failed"],
  hanging: ["!", "bad", "A run takes so long that later ones are skipped"],
  late: ["!", "bad", "No node has started a run that was due a minute ago"],
  missed: ["!", "bad", "Its only run was skipped"],
  "no job": ["!", "bad", 'No running node has its job in the option "jobs"'],
  unreadable: ["!", "bad", "Its row is damaged or from a later version; add the entry again"],
  unknown: ["○", "soft", "Its nodes cannot report this"],
};
const STATES = { done: "good", claimed: "good", failed: "bad", interrupted: "bad" };

export function cron({ page, allowed }) {
  const may = allowed.includes("cron");
  return h("section", { class: "wide" }, page.of ? entryPage(page, may) : listPage(page, may));
}

function listPage(page, may) {
  const { match } = here().query;
  const unhealthy = page.items.filter((one) => HEALTH[one.health][1] === "bad").length;
  const count = `${page.items.length} ${page.items.length === 1 ? "entry" : "entries"}${page.has_more ? " are shown; a filter finds the others" : ""}.`;
  const columns = [["Entry", { class: "main" }], ["Health", { class: "half" }], ["Last runs", { class: "half" }], ["Next run", { class: "wrap half" }], ["Schedule", { class: "half" }], ...(may ? [["Actions", { class: "whole", "data-label": "" }]] : [])];
  const rows = page.items.map((one) => [
    `${one.node} ${one.cron} ${one.name}`,
    [h("b", {}, link(to("cron", { of: one.name }), breakable(one.name))), one.job && h("code", { class: "below soft" }, breakable(one.job)), trouble(one)],
    health(one), h("div", { class: "pair runs" }, chart(one.runs, 5, 24), lastDuration(one.runs)), next(one), schedule(one),
    ...(may ? [one.node ? cronButtons(one) : ""] : []),
  ]);
  return [
    h("h1", {}, "Cron"),
    h("div", { class: "tools" }, filter(match, "Part of a name"), soft(page.items.length > 0 && count), unhealthy > 0 && h("b", { class: "bad" }, `${unhealthy} with a problem`)),
    rows.length ? table(columns, rows) : h("p", { class: "empty" }, none(page, match ? "No entry matches." : "No node has a crontab or stored entries.")),
    title("What ran last"), eventList(page.runs, none(page, "The nodes remember no run.")),
  ];
}

function entryPage(page, may) {
  return [
    h("h1", {}, breakable(page.of)), link(to("cron"), "All entries"),
    page.items.length === 0 && h("p", { class: "empty" }, none(page, "There is no such entry.")),
    page.items.map((one) => {
      const figures = [
        ["Health", [health(one), h("span", { class: "below soft" }, HEALTH[one.health][2])]], ["Schedule", schedule(one)], ["Next run", next(one)],
        one.job ? ["Job", h("code", {}, breakable(one.job))] : ["In the crontab of", one.nodes.map(shortNode).join(", ")],
      ];
      const columns = [["Began", { class: "half" }], ["State"], ["Took", { class: "n" }], ["Attempt", { class: "n" }], ["Node", { class: "wrap half" }], ["Reason", { class: "wrap whole" }]];
      const rows = one.runs.map((run) => [
        run.slot, run.at ? clock(run.at) : "not yet", h("span", { class: STATES[run.state] ?? "soft" }, stateOf(run)), took(run.seconds), run.attempt || "–",
        run.node ? shortNode(run.node) : "–", run.reason ? h("code", { class: run.attempt ? "bad" : "soft" }, run.reason) : "",
      ]);
      return [
        may && one.node && cronButtons(one),
        h("dl", { class: "sheet figures" }, figures.map(([name, value]) => h("div", { key: name }, h("dt", {}, name), h("dd", {}, value)))),
        title("Last runs", rows.length > 0 && `the longest took ${took(longest(one.runs))}`),
        rows.length ? [h("div", { class: "sheet large" }, chart(one.runs, 16, 64)), table(columns, rows)] : h("p", { class: "empty" }, one.node ? "None yet." : "They are not known, because the ledger cannot be read."),
      ];
    }),
  ];
}

function health(one) {
  const [sign, kind, meaning] = HEALTH[one.health];
  return h("span", { class: kind, title: meaning }, h("span", { "aria-hidden": "true" }, `${sign} `), one.health);
}

// The error of an entry, or else why it is not healthy.
function trouble(one) {
  const [, kind, meaning] = HEALTH[one.health];
  if (one.error && one.health === "failing") return h("code", { class: "below bad", title: one.error }, one.error.split("\n")[0].slice(0, 160));
  return kind === "bad" && h("span", { class: "below bad" }, meaning);
}

function next(one) {
  if (!one.next) return soft("–");
  const at = Date.parse(one.next) / 1000;
  return [clock(at), h("span", { class: "below soft" }, `in ${duration(Math.max(0, at - Date.now() / 1000))}`)];
}

const schedule = (one) => [one.schedule.startsWith("@at ") ? h("span", { title: one.schedule }, "once") : h("code", { class: "wrap" }, one.schedule), one.zone !== "UTC" && h("span", { class: "below soft" }, one.zone)];
const stateOf = (run) => (run.state === "claimed" ? "running" : run.state);
const took = (seconds) => (seconds != null && seconds < 1 ? `${Math.round(seconds * 1000)} ms` : duration(seconds));
const longest = (runs) => Math.max(0, ...runs.map((run) => run.seconds ?? 0));
const lastDuration = (runs) => soft(took(runs.find((run) => run.seconds != null && run.state !== "claimed")?.seconds));

// A bar for each run, as high as it was long, the latest on the right. A failure also has a dot above it.
function chart(all, step, height) {
  const runs = all.filter((run) => run.state !== "waiting").slice(0, BARS).toReversed();
  const [width, gap, highest] = [BARS * step, Math.ceil(step / 6), longest(runs) || 1];
  const failures = runs.filter((run) => STATES[run.state] === "bad").length;
  return h("svg", { class: "bars", width, height, viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": `${plural(runs.length, "run")}, ${failures} failed` },
    h("line", { x1: 0, x2: width, y1: height - 0.5, y2: height - 0.5 }),
    runs.map((run, at) => {
      const x = width - (runs.length - at) * step;
      const high = Math.max(2, Math.round((run.seconds ?? 0) / highest * (height - step - 1)));
      return h("g", { class: run.state }, h("title", {}, `${run.at ? clock(run.at) : ""} ${stateOf(run)}, ${took(run.seconds)}`),
        h("rect", { x, y: height - high, width: step - gap, height: high }),
        STATES[run.state] === "bad" && h("circle", { cx: x + (step - gap) / 2, cy: height - high - step / 2 - 1, r: Math.min(3, step / 3) }));
    }));
}
