// The entry point. It connects the agent's data to the sections, and says when that data is stale.

import { byId, show } from "./dom.js";
import { updateEvents } from "./events.js";
import { Feed, get } from "./feed.js";
import { clock, date, duration } from "./format.js";
import { drawGuest, switchView, updateGuest } from "./guest.js";
import { drawGuests } from "./guests.js";
import { drawProblems, drawTotals, drawVerdict } from "./health.js";
import { drawImages, refreshSnapshots } from "./images.js";
import { drawLoad, drawNodes } from "./nodes.js";
import { drawMirrors } from "./mirrors.js";
import { drawPoints } from "./points.js";
import { drawTrash } from "./trash.js";
import { drawVolumes } from "./volumes.js";

// The newest answers of the agent.
let status, top, space, load, trash, mirrors;
const guestNames = new Map();

function learnNames(guests) {
  const fresh = guests.filter((guest) => guest.name && guestNames.get(`${guest.vmid}`) !== guest.name);
  for (const guest of fresh) guestNames.set(`${guest.vmid}`, guest.name);
  if (fresh.length && space) drawImages(space, guestNames);
}

const volumeNames = (answer) => (answer.volumes ?? []).map((volume) => volume.name).join("/");

async function updateStatus() {
  const before = status;
  status = await get("/v1/status");
  if (before && volumeNames(before) !== volumeNames(status)) feeds.space.refresh();
  show(byId("cluster"), status.cluster?.name);
  drawProblems(status);
  drawVolumes(status, space);
  drawNodes(status, load);
}

async function updateTop() {
  top = await get("/v1/top?history=1h");
  learnNames(top.guests);
  drawGuests(top);
}

async function updateSpace() {
  space = await get("/v1/space?images=1");
  drawImages(space, guestNames);
  refreshSnapshots();
  if (status) drawVolumes(status, space);
}

async function updateLoad() {
  load = await get("/v1/load?history=1h");
  learnNames(load.nodes.flatMap((node) => node.load?.guests ?? []));
  drawLoad(load);
  if (status) drawNodes(status, load);
}

async function updateTrash() {
  trash = await get("/v1/trash");
  drawTrash(trash);
}

async function updateMirrors() {
  mirrors = await get("/v1/mirrors");
  drawMirrors(mirrors);
}

function staleText(feed) {
  const updated = feed.updated;
  return `${updated ? `Not updated since ${date(updated)} ${clock(updated)}` : "No data"}: ${feed.trouble}.`;
}

// drawFreshness marks the whole page if the status is stale, and a section if its own data is.
function drawFreshness() {
  const { updated, trouble } = feeds.status;
  document.body.classList.toggle("stale", Boolean(trouble));
  byId("outage").hidden = !trouble;
  show(byId("outage"), trouble && `${staleText(feeds.status)} Retrying. The other nodes have this page too.`);
  for (const note of document.querySelectorAll("[data-feed]")) {
    const feed = feeds[note.dataset.feed];
    note.hidden = !feed.trouble;
    show(note, feed.trouble && staleText(feed));
  }
  if (status || trouble) drawVerdict(status, !trouble);
  if (!updated) return;
  drawTotals(status, !feeds.top.trouble && top?.total);
  show(byId("updated"), `${status.node?.name ?? "agent"} · `, trouble ? `${duration((Date.now() - updated) / 1000)} old` : `updated ${clock(updated)}`);
}

function redrawGuest() {
  drawFreshness();
  drawGuest({ space, trash, mirrors });
}

function navigate() {
  switchView();
  feeds.guest.restart();
  redrawGuest();
}

const feeds = {
  status: new Feed(3000, updateStatus, drawFreshness),
  top: new Feed(3000, updateTop, drawFreshness),
  events: new Feed(5000, updateEvents, drawFreshness),
  load: new Feed(15000, updateLoad, drawFreshness),
  space: new Feed(60000, updateSpace, redrawGuest), // examines every image
  points: new Feed(60000, async () => drawPoints(await get("/v1/protection")), drawFreshness),
  trash: new Feed(60000, updateTrash, redrawGuest),
  mirrors: new Feed(10000, updateMirrors, redrawGuest),
  guest: new Feed(60000, updateGuest, redrawGuest),
};
addEventListener("hashchange", navigate);
navigate();
for (const feed of Object.values(feeds)) feed.refresh();
setInterval(drawFreshness, 1000);
