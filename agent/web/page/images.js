// The images of all volumes. The list of an image's snapshots is fetched when the user opens it.

import { byId, html, show } from "./dom.js";
import { get } from "./feed.js";
import { bytes, clock, count, date, integer, none } from "./format.js";
import { guestLink } from "./route.js";
import { Table } from "./table.js";
import { notice } from "./widgets.js";

const maxSnapshots = 50; // listed for one image

const filter = byId("image-filter");
let images = [];
let opened = null; // the image whose snapshots are shown: {id, snapshots, error}

export const fileName = (path) => path.slice(path.lastIndexOf("/") + 1);

async function fetchSnapshots(image) {
  const own = opened;
  try {
    own.snapshots = await get(`/v1/volumes/${encodeURIComponent(image.volume)}/snapshots?path=${encodeURIComponent(image.path)}`) ?? [];
    own.error = "";
  } catch (error) {
    own.error = error.message;
  }
  redraw();
}

// redraw keeps the keyboard focus on the button of a row that is replaced.
function redraw() {
  const focused = document.activeElement?.id;
  table.draw();
  if (focused) byId(focused)?.focus({ preventScroll: true });
}

function toggle(image) {
  opened = opened?.id === image.id ? null : { id: image.id };
  if (opened) fetchSnapshots(image);
  redraw();
}

function snapshotList({ snapshots, error }) {
  if (error || !snapshots) return html("small", {}, error ? `Cannot list the snapshots: ${error}.` : "Loading");
  const items = snapshots.slice(-maxSnapshots).reverse().map((snapshot) => {
    const taken = new Date(snapshot.created);
    return html("li", {}, snapshot.name, " ", html("span", { class: "soft" }, `${date(taken)} ${clock(taken)}`));
  });
  const older = snapshots.length - items.length;
  return html("ul", { class: "snapshots", "aria-label": "Snapshots" }, items, older > 0 && html("li", { class: "soft" }, `and ${older} older`));
}

export function imageNotes(image) {
  const origin = image.origin && `clone of ${fileName(image.origin)}${image.origin_snapshot ? `@${image.origin_snapshot}` : ""}`;
  return [origin && html("small", {}, origin), image.removed && html("small", {}, "removed, only its snapshots remain")];
}

const nameCell = (image) => [html("span", { title: image.path }, image.guest ? fileName(image.path) : image.path),
  image.guest && html("small", { class: "phone" }, guestLink(image)), imageNotes(image), opened?.id === image.id && snapshotList(opened)];

function snapshotsCell(image) {
  if (!image.snapshots) return none;
  return html("button", {
    type: "button", class: "link", id: `snapshots-${image.id}`, click: () => toggle(image),
    "aria-expanded": opened?.id === image.id, "aria-label": `${count(image.snapshots, "snapshot")} of ${image.path}`,
  }, `${opened?.id === image.id ? "hide" : "show"} ${integer(image.snapshots)}`);
}

export const sizeColumn = (title, field, kind = "") =>
  ({ title, kind: `number ${kind}`, key: (image) => image[field], cell: (image) => (image[field] ? bytes(image[field]) : none) });

const table = new Table(byId("image-table"), {
  label: "Images", pageRows: 15, sortedBy: "Unique",
  columns: [
    { title: "Image", key: (image) => image.path, cell: nameCell },
    { title: "Guest", key: (image) => image.guest, cell: (image) => (image.guest ? guestLink(image) : none), kind: "optional" },
    { title: "Volume", key: (image) => image.volume, cell: (image) => image.volume, kind: "optional" },
    sizeColumn("Size", "size_bytes", "optional"), sizeColumn("Unique", "unique_bytes"), sizeColumn("Shared", "shared_bytes", "optional"),
    { title: "Snapshots", key: (image) => image.snapshots, cell: snapshotsCell, kind: "number" },
  ],
});

function applyFilter() {
  const words = filter.value.toLowerCase().split(/\s+/).filter(Boolean);
  const found = images.filter((image) => words.every((word) => `${image.volume}:${image.path} ${image.name}`.toLowerCase().includes(word)));
  const snapshots = found.reduce((sum, image) => sum + image.snapshots, 0);
  show(byId("image-count"), `${words.length ? `${integer(found.length)} of ` : ""}${count(images.length, "image")}, ${count(snapshots, "snapshot")}`);
  table.setRows(found, words.length ? "No image matches the filter." : "There are no images.");
}

filter.addEventListener("input", () => {
  table.rewind();
  applyFilter();
});

export const imagesOf = (space) => space.volumes.flatMap(({ volume, guests }) => (guests ?? []).flatMap(({ guest, images: own }) =>
  own.map((image) => ({ ...image, volume, guest, id: encodeURIComponent(`${volume}/${image.path}`) }))));

export const imageGaps = (space) => space.volumes.map((v) => [
  v.error && notice("warn", `The images of ${v.volume} are missing: ${v.error}`),
  v.outdated && notice("warn", `The images of ${v.volume} are from a replica that may lack recent writes.`),
]);

// drawImages lists the images in space. names has the names of guests by their ID, as a string.
export function drawImages(space, names) {
  images = imagesOf(space).map((image) => ({ ...image, name: names.get(image.guest) ?? "" }));
  show(byId("image-gaps"), imageGaps(space));
  applyFilter();
}

// refreshSnapshots updates the open list of snapshots.
export function refreshSnapshots() {
  const image = images.find(({ id }) => id === opened?.id);
  if (image) fetchSnapshots(image);
}
