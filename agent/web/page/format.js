// Formats numbers and times for people.

export const none = "–";

export function bytes(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  let unit = 0;
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${n >= 10 || unit === 0 ? Math.round(n) : n.toFixed(1)} ${units[unit]}`;
}

export const throughput = (bytesPerSec) => `${bytes(bytesPerSec)}/s`;

// integer rounds up, so that any activity shows.
export const integer = (n) => Math.ceil(n).toLocaleString("en-US");

export const decimal = (n) => Number(n.toFixed(n >= 10 ? 0 : n >= 1 ? 1 : 2)).toLocaleString("en-US");

export const millis = (ms) => (ms >= 1000 ? `${decimal(ms / 1000)} s` : `${ms.toFixed(ms >= 10 ? 0 : ms >= 1 ? 1 : 2)} ms`);

// percent rounds down, so that 100% means full.
export const percent = (n) => (n > 0 && n < 1 ? "<1%" : `${Math.floor(n)}%`);

export const count = (n, noun) => `${integer(n)} ${noun}${n === 1 ? "" : "s"}`;

export function duration(sec) {
  if (sec < 120) return `${Math.round(sec)} s`;
  if (sec < 2 * 3600) return `${Math.round(sec / 60)} min`;
  if (sec < 2 * 86400) return `${Math.round(sec / 3600)} hours`;
  return `${Math.round(sec / 86400)} days`;
}

// ageSec is Infinity without a time, and for one that only a wrong clock can have given. The browser's clock
// may differ a little from the cluster's.
export function ageSec(time) {
  const sec = (Date.now() - new Date(time)) / 1000;
  return sec > -60 ? Math.max(0, sec) : Infinity;
}

export const age = (time, suffix = "") => (ageSec(time) === Infinity ? "unknown" : duration(ageSec(time)) + suffix);

const pad = (n) => String(n).padStart(2, "0");
export const clock = (t) => `${pad(t.getHours())}:${pad(t.getMinutes())}:${pad(t.getSeconds())}`;
export const date = (t) => `${t.getFullYear()}-${pad(t.getMonth() + 1)}-${pad(t.getDate())}`;
export const dateTime = (time) => `${date(new Date(time))} ${clock(new Date(time))}`;
