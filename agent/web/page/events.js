// The events of all nodes, the newest first. After the first request, only recent ones are fetched.

import { byId, html, show } from "./dom.js";
import { get } from "./feed.js";
import { clock, date } from "./format.js";
import { Table } from "./table.js";
import { icon, notice } from "./widgets.js";

const maxEvents = 1000;
const keepMs = 24 * 3600 * 1000;
const overlapMs = 30000; // with the previous request, because the nodes' clocks differ

const filter = byId("event-filter");
let events = [];
let completeUntil = 0; // the time of the newest event when all nodes last answered

const reporters = (event) => [...event.nodes].sort().join(", ");

function sentence(event) {
  const tone = { warning: "warn", error: "bad" }[event.level];
  return [typeof tone === "string" && html("span", { class: `state ${tone}` }, icon(tone), event.level), " ", event.sentence,
    html("small", { class: "phone" }, `reported by ${reporters(event)}`)];
}

function time(event) {
  const at = new Date(event.time);
  return html("time", { class: "soft", datetime: event.time }, html("span", { class: "optional" }, `${date(at)} `), clock(at));
}

const table = new Table(byId("event-table"), {
  label: "Events", pageRows: 15,
  columns: [
    { title: "Time", cell: time, kind: "tight" },
    { title: "Event", cell: sentence },
    { title: "Reported by", cell: (event) => html("span", { class: "soft" }, reporters(event)), kind: "tight optional" },
  ],
});

function applyFilter() {
  const shown = events.filter((event) => !filter.checked || event.level !== "info");
  table.setRows(shown, filter.checked ? "There were no warnings or errors." : "There were no events.");
}

filter.addEventListener("change", () => {
  table.rewind();
  applyFilter();
});

// merge adds fresh events. One that is already known may since have been reported by more nodes.
function merge(fresh) {
  const known = new Map(events.flatMap((event) => event.ids.map((id) => [id, event])));
  for (const event of fresh) {
    const old = event.ids.map((id) => known.get(id)).find(Boolean);
    if (!old) events.push(event);
    else for (const list of ["ids", "nodes"]) old[list] = [...new Set([...old[list], ...event[list]])];
  }
  events = events.sort((a, b) => Date.parse(b.time) - Date.parse(a.time) || (a.time < b.time ? 1 : -1)).slice(0, maxEvents)
    .filter((event) => Date.parse(event.time) > Date.now() - keepMs);
}

export async function updateEvents() {
  const since = new Date(Math.max(completeUntil - overlapMs, Date.now() - keepMs));
  const answer = await get(`/v1/events?since=${encodeURIComponent(since.toISOString())}`);
  merge(answer.events);
  if (!answer.missing.length && events.length) completeUntil = Math.min(Date.parse(events[0].time), Date.now());
  const missing = answer.missing.map((node) => node.node).join(", ");
  show(byId("event-gaps"), missing && notice("warn", `No answer from ${missing}: events from there are missing.`));
  applyFilter();
}
