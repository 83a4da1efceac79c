// A card for each node, and the history of the nodes' load.

import { chart } from "./chart.js";
import { byId, html, show } from "./dom.js";
import { bytes, decimal, duration, millis, percent, throughput } from "./format.js";
import { badge, fullness, gauge, meter, notice } from "./widgets.js";

const share = (n) => `${decimal(n)}%`;

const charts = [
  { title: "Log write latency (p99)", column: "log_write_p99_ms", format: millis },
  { title: "I/O delay", column: "io_delay_percent", format: share, least: 10 },
  { title: "Traffic to other nodes", column: "peer_out_bytes_per_sec", format: throughput, binary: true, least: 2048 },
  { title: "CPU", column: "cpu_percent", format: share, least: 100 },
  { title: "Load average", column: "load_average", format: decimal, least: 1 },
  { title: "Memory", column: "memory_percent", format: share, least: 100 },
];

function condition(node) {
  if (!node.connected) return badge("Unreachable", "bad");
  if (node.joining || node.leaving) return badge(node.joining ? "Joining" : "Leaving", "unknown");
  return badge(node.health ?? "Connected");
}

function role(node, status) {
  const volumes = (status.volumes ?? []).filter((volume) => volume.primary === node.name).map((volume) => volume.name);
  return node.witness ? "witness" : volumes.length > 0 && `primary of ${volumes.join(", ")}`;
}

// linkNote describes a link, unless it is a node's only one and works.
function linkNote(link, _, links) {
  const text = `${link.fallback ? "Fallback" : "Preferred"} link ${link.address}: ${link.state}${link.in_use ? ", in use" : ""}`;
  if (link.state !== "good") return notice("warn", text);
  return links.length > 1 && html("small", {}, text);
}

function dataDisk(load) {
  if (!load?.load) return null;
  if (!load.answers) return html("small", {}, `Its load was last reported ${duration(load.age_sec)} ago.`);
  const { used_bytes: used, total_bytes: total } = load.load.capacity;
  const full = 100 * used / (total || 1);
  return gauge("Data disk", `${percent(full)} of ${bytes(total)}`, meter(full, fullness(full)));
}

// namedPool shows a pool other than the default one, which is the data disk.
function namedPool(pool) {
  if (pool.unavailable) return notice("bad", `Pool ${pool.name} is unavailable: ${pool.unavailable}`);
  const full = pool.total_bytes ? 100 * (1 - pool.free_bytes / pool.total_bytes) : 0;
  return gauge(`Pool ${pool.name}`, `${percent(full)} of ${bytes(pool.total_bytes)}`, meter(full, fullness(full)));
}

export function drawNodes(status, load) {
  show(byId("node-list"), (status.nodes ?? []).map((node) => html("article", { class: "card" },
    html("header", {}, html("h3", {}, node.name), condition(node)),
    html("p", { class: "soft" }, [node.address, role(node, status)].filter(Boolean).join(" · ")),
    node.connected && dataDisk(load?.nodes.find((n) => n.node === node.name)),
    (node.pools ?? []).filter((pool) => pool.name !== "default").map(namedPool),
    node.health_reason && notice("warn", node.health_reason),
    node.connected && (node.links ?? []).map(linkNote))));
}

export function drawLoad(load) {
  const series = (node, column) => {
    const values = node.history?.values[column] ?? [];
    return { name: node.node, current: node.answers ? values.at(-1) : null, time: node.history?.time ?? [], values };
  };
  show(byId("node-charts"), charts.map((c) => chart(c, load.nodes.map((node) => series(node, c.column)))));
}
