// The address of the page: which page it is, and its query.

export const PAGES = {
  cluster: "Cluster",
  processes: "Processes",
  tree: "Tree",
  names: "Names",
  events: "Events",
  cron: "Cron",
  tasks: "Tasks",
};

export function here() {
  const name = location.pathname.split("/").pop() || "cluster";
  return { name, query: Object.fromEntries(new URLSearchParams(location.search)) };
}

// Return the address of a page. Parts of the query without a value are left out.
export function to(name, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value != null && value !== "");
  const text = new URLSearchParams(given).toString();
  return (name === "cluster" ? "." : name) + (text ? `?${text}` : "");
}

// Go to a page without loading it. `main.js` listens.
export function go(address) {
  history.pushState(null, "", address);
  dispatchEvent(new CustomEvent("moved", { detail: 0 }));
}

// Change parts of the present query. Its data is asked for after `delay` milliseconds.
export function change(parts, delay = 0) {
  const { name, query } = here();
  history.replaceState(history.state, "", to(name, { ...query, ...parts }));
  dispatchEvent(new CustomEvent("moved", { detail: delay }));
}

// A restarted node uses the numbers of its pids again, so a link to a process names the incarnation.
export const toProcess = (pid, incarnation) => to("process", { of: pid, incarnation });
// A label that hides a secret does not identify its key, so such a link also names the row.
export const toKey = (one) => to("process", { key: one.key_label, class: one.class, horde: one.horde, row: one.key_label.includes("***") ? one.row_id : null });
export const toTask = (id, horde, row) => to("tasks", { of: id, horde, row });
