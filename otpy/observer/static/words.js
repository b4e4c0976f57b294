// Figures, times and names as people read them.

const UNITS = [[2 * 86400, 86400, "d"], [2 * 3600, 3600, "h"], [120, 60, "min"]];

export const number = (value) => (value == null ? "–" : Math.round(value).toLocaleString("en"));
export const percent = (ratio) => (ratio == null ? "–" : `${Math.round(ratio * 100)}%`);
export const rate = (value) => (value == null ? "–" : value < 10 ? tenths(value) : number(value));

const tenths = (value) => value.toFixed(1).replace(".0", "");

export function memory(bytes) {
  if (bytes == null) return "–";
  const megabytes = bytes / 1e6;
  return megabytes < 1000 ? `${Math.round(megabytes)} MB` : `${(megabytes / 1000).toFixed(1)} GB`;
}

export function duration(seconds) {
  if (seconds == null) return "–";
  for (const [least, length, unit] of UNITS) if (seconds >= least) return `${Math.floor(seconds / length)} ${unit}`;
  return `${seconds < 10 ? tenths(seconds) : Math.round(seconds)} s`;
}

// A time of today without its date.
export function clock(at) {
  const time = new Date(at * 1000);
  const text = time.toLocaleTimeString("en-GB");
  return time.toDateString() === new Date().toDateString() ? text : `${time.toLocaleDateString("en-GB")} ${text}`;
}

export const shortKey = (label) => (label.length > 80 ? `${label.slice(0, 79)}…` : label);
export const shortNode = (name) => name.split("@")[0];
export const hostOf = (name) => name.slice(shortNode(name).length);
export const shortPid = (pid) => `${shortNode(pid)}.${pid.slice(pid.lastIndexOf(".") + 1)}`;
export const plural = (count, thing) => `${number(count)} ${thing}${count === 1 ? "" : thing.endsWith("s") ? "es" : "s"}`;
