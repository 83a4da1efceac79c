// The guests' I/O: its history, and the busiest guests.

import { chart } from "./chart.js";
import { byId, html, show } from "./dom.js";
import { duration, integer, millis, none, throughput } from "./format.js";
import { bytesPerSec, iops, latencyMs } from "./io.js";
import { guestLink } from "./route.js";
import { Table } from "./table.js";
import { meter, notice, state } from "./widgets.js";

const charts = [
  { title: "IOPS", format: integer, least: 2, filled: true, read: "reads_per_sec", write: "writes_per_sec" },
  { title: "Throughput", format: throughput, least: 2048, filled: true, binary: true, read: "read_bytes_per_sec", write: "write_bytes_per_sec" },
  { title: "Mean latency", format: millis, read: "read_ms", write: "write_ms" },
];

function guestName(guest) {
  const name = guest.vmid ? guestLink({ guest: guest.vmid, name: guest.name }) : html("span", { class: "soft" }, "Other files");
  // A phone does not show the column "Waiting".
  return [name, guest.waiting_requests > 0 && html("div", { class: "phone" }, waiting(guest, " waiting"))];
}

function waiting(guest, word = "") {
  if (!guest.waiting_requests) return none;
  return [state(integer(guest.waiting_requests) + word, "bad"), html("small", {}, `for ${duration(guest.oldest_wait_sec)}`)];
}

const numeric = (title, key, format, kind = "") =>
  ({ title, key, kind: `number ${kind}`, cell: (guest) => (key(guest) ? format(key(guest)) : none) });

const table = new Table(byId("guest-table"), {
  label: "Busiest guests", pageRows: 8, sortedBy: "IOPS", urgent: (guest) => guest.waiting_requests > 0,
  columns: [
    { title: "Guest", key: (guest) => `${guest.vmid}`, cell: guestName },
    { title: "Node", key: (guest) => guest.node, cell: (guest) => guest.node, kind: "optional" },
    { title: "Share of IOPS", cell: (guest) => meter(guest.share), kind: "share optional" },
    numeric("IOPS", iops, integer),
    numeric("Reads/s", (guest) => guest.reads_per_sec, integer, "optional"),
    numeric("Writes/s", (guest) => guest.writes_per_sec, integer, "optional"),
    numeric("Throughput", bytesPerSec, throughput),
    numeric("Latency", latencyMs, millis),
    { title: "Waiting", key: (guest) => guest.waiting_requests, cell: waiting, kind: "number optional" },
  ],
});

export function drawGuests(top) {
  const series = (name, column) => {
    const current = column.endsWith("_ms") ? top.total[column] || null : top.total[column]; // no requests, no latency
    return { name, current, time: top.history.time, values: top.history.values[column] ?? [] };
  };
  show(byId("guest-gaps"), top.incomplete.map((node) => notice("warn", `${node.reason}.`)));
  show(byId("guest-charts"), charts.map((c) => chart(c, [series("read", c.read), series("write", c.write)])));
  const rows = top.guests.map((guest) => ({ ...guest, share: 100 * iops(guest) / (iops(top.total) || 1) }));
  table.setRows(rows, `No I/O in the last ${duration(top.interval_sec)}.`);
}
