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
export function go(address, replace = false) {
  history[replace ? "replaceState" : "pushState"](null, "", address);
  dispatchEvent(new Event("moved"));
}

// Change parts of the present query.
export function change(parts) {
  const { name, query } = here();
  go(to(name, { ...query, ...parts }), true);
}
