// A card for each volume: capacity, forecast, replicas and background work.

import { byId, html, show } from "./dom.js";
import { bytes, count, decimal, duration, percent, throughput } from "./format.js";
import { alarm, fact, fullness, gauge, meter, notice, redundancy, state, toneOf } from "./widgets.js";

const soonDays = 30; // a forecast below this is highlighted

const freeKnown = (volume) => Boolean(volume.primary && (volume.free_bytes || volume.full));

function capacity(volume) {
  const used = html("strong", {}, volume.size_unknown ? "?" : bytes(volume.used_bytes));
  if (!freeKnown(volume)) {
    return gauge([used, " used"], "free space unknown", meter(0), "capacity");
  }
  const total = volume.used_bytes + volume.free_bytes;
  const share = total ? 100 * volume.used_bytes / total : 100;
  const bar = meter(share, volume.full ? "bad" : fullness(share));
  return gauge([used, ` of ${bytes(total)} used (${percent(share)})`], `${bytes(volume.free_bytes)} free`, bar, "capacity");
}

function forecast(volume, growth) {
  if (volume.full) return state("Full now", "bad");
  if (!growth) return html("small", {}, "needs a day of history");
  const days = growth.days_until_full;
  if (days === undefined) return "Not filling up";
  if (days > 730) return "Full in over 2 years";
  const text = days < 1 ? "Full within a day" : `Full in ${count(Math.floor(days), "day")}`;
  return days < soonDays ? state(text, "warn") : text;
}

function facts(volume, space) {
  if (!space) return null;
  const total = volume.used_bytes + volume.free_bytes;
  const overcommitted = freeKnown(volume) && total > 0 && space.provisioned_bytes > total;
  const perDay = space.growth?.bytes_per_day;
  return html("dl", { class: "facts" },
    space.provisioned_bytes > 0 && fact("Provisioned", [bytes(space.provisioned_bytes), overcommitted && html("small", {}, ` ${decimal(space.provisioned_bytes / total)}× capacity`)]),
    space.other_bytes > 0 && fact("Backups, ISOs, other", bytes(space.other_bytes)),
    space.trash_bytes > 0 && fact("Trash", bytes(space.trash_bytes)),
    volume.quota_bytes > 0 && fact("Quota", bytes(volume.quota_bytes)),
    space.growth && fact("Growth", `${perDay < 0 ? "−" : "+"}${bytes(Math.abs(perDay))}/day`),
    fact("Forecast", forecast(volume, space.growth)));
}

function lag(replica) {
  const amounts = [replica.lag_bytes && bytes(replica.lag_bytes), replica.lag_sec >= 1 && duration(replica.lag_sec)].filter(Boolean);
  if (replica.state === "UpToDate" || replica.resync || !amounts.length) return "";
  return `${replica.lag_at_least ? "at least " : ""}${amounts.join(", ")} behind`;
}

function replicaTile(replica) {
  const notes = [replica.pool && `pool ${replica.pool}`, replica.reason, lag(replica), replica.damaged && count(replica.damaged, "damaged range")].filter(Boolean);
  return html("li", { class: toneOf(replica.state) },
    html("span", {}, html("strong", {}, replica.node), " ", html("small", {}, replica.role)),
    state(replica.state), notes.map((note) => html("small", {}, note)));
}

// progress shows a resync, a verification or a move to another pool.
function progress(title, job) {
  const waiting = job.waiting && notice("warn", `${title} is waiting: ${job.waiting}`);
  if (!job.total_bytes) return [gauge(title, "starting", meter(100, "busy")), waiting];
  const done = 100 * job.done_bytes / job.total_bytes;
  const details = [`${percent(done)} of ${bytes(job.total_bytes)}`, job.bytes_per_second > 0 && throughput(job.bytes_per_second),
    job.seconds_left > 0 && `${duration(job.seconds_left)} left`];
  return [gauge(title, details.filter(Boolean).join(", "), meter(done)), waiting];
}

function poolMove({ node, pool_move: move }) {
  const title = `Move of ${node} to pool ${move.to}`;
  return move.failure ? notice("bad", `${title} has failed: ${move.failure}`) : progress(title, { ...move, waiting: move.waits });
}

// merging has no percentage, because the agent knows only what remains.
function merging(merges) {
  return [
    gauge("Merging deleted snapshots", `${count(merges.layers, "layer")} and ${bytes(merges.bytes)} left`, meter(100, "busy")),
    merges.waiting && notice("warn", `The merge is waiting: ${merges.waiting}`),
  ];
}

function card(volume, space) {
  const replicas = volume.replicas ?? [];
  const alarms = [!volume.primary && alarm("No primary", "bad"), volume.full && alarm("Full", "bad")].filter(Boolean);
  return html("article", { class: "card" },
    html("header", {}, html("h3", {}, volume.name), html("span", {}, alarms, " ", volume.primary && volume.margin && redundancy(volume.margin))),
    capacity(volume), facts(volume, space),
    html("ul", { class: "replicas", "aria-label": "Replicas" }, replicas.map(replicaTile)),
    volume.missing > 0 && notice("warn", `A replica is missing. Create it with: trinas volume rebuild ${volume.name} NODE`),
    replicas.filter((replica) => replica.resync).map((replica) => progress(`Resync of ${replica.node}`, replica.resync)),
    replicas.filter((replica) => replica.pool_move).map(poolMove),
    ["running", "paused"].includes(volume.verify?.state) && progress("Verification", volume.verify),
    volume.merges && merging(volume.merges));
}

// drawVolumes takes used and free space from status, because space is fetched rarely and may be
// missing.
export function drawVolumes(status, space) {
  const cards = (status.volumes ?? []).map((volume) => card(volume, space?.volumes.find((v) => v.volume === volume.name)));
  show(byId("volume-list"), cards.length ? cards : html("p", { class: "card empty" }, "There are no volumes yet. Create one with: trinas volume create vms"));
}
