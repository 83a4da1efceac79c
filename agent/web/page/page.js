// The entry point. It connects the agent's data to the sections, and says when that data is stale.

import { byId, show } from "./dom.js";
import { updateEvents } from "./events.js";
import { Feed, get } from "./feed.js";
import { clock, date, duration } from "./format.js";
import { drawGuests } from "./guests.js";
import { drawProblems, drawTotals, drawVerdict } from "./health.js";
import { drawImages, refreshSnapshots } from "./images.js";
import { drawLoad, drawNodes } from "./nodes.js";
import { drawMirrors } from "./mirrors.js";
import { drawPoints } from "./points.js";
import { drawTrash } from "./trash.js";
import { drawVolumes } from "./volumes.js";

// The newest answers of the agent.
let status, top, space, load;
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

const feeds = {
  status: new Feed(3000, updateStatus, drawFreshness),
  top: new Feed(3000, updateTop, drawFreshness),
  events: new Feed(5000, updateEvents, drawFreshness),
  load: new Feed(15000, updateLoad, drawFreshness),
  space: new Feed(60000, updateSpace, drawFreshness), // examines every image
  points: new Feed(60000, async () => drawPoints(await get("/v1/protection")), drawFreshness),
  trash: new Feed(60000, async () => drawTrash(await get("/v1/trash")), drawFreshness),
  mirrors: new Feed(10000, async () => drawMirrors(await get("/v1/mirrors")), drawFreshness),
};
for (const feed of Object.values(feeds)) feed.refresh();
setInterval(drawFreshness, 1000);
