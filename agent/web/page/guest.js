// The view of one guest: its disks, restore points, trash and copies at other sites. A guest of another
// site has only the copies that a mirror keeps here.

import { byId, html, show } from "./dom.js";
import { get } from "./feed.js";
import { bytes, count, dateTime, integer, none } from "./format.js";
import { fileName, imageGaps, imageNotes, imagesOf, sizeColumn } from "./images.js";
import { copiesOf, copyColumns, mirrorGaps } from "./mirrors.js";
import { guestsOf, protectionColumns, protectionGaps } from "./points.js";
import { chosenGuest } from "./route.js";
import { Table } from "./table.js";
import { diskCommand, removalColumns, removalsOf } from "./trash.js";
import { command, fact } from "./widgets.js";

let chosen = null; // {guest, mirror}, and protection once the agent has answered

const diskTable = new Table(byId("guest-disk-table"), {
  label: "Disks", pageRows: 8, sortedBy: "Disk",
  columns: [
    { title: "Disk", key: (image) => image.path, cell: (image) => [fileName(image.path), imageNotes(image)] },
    { title: "Volume", key: (image) => image.volume, cell: (image) => image.volume },
    sizeColumn("Size", "size_bytes"), sizeColumn("Data", "data_bytes", "optional"), sizeColumn("Unique", "unique_bytes", "optional"),
    { title: "Snapshots", cell: (image) => (image.snapshots ? integer(image.snapshots) : none), kind: "number optional" },
  ],
});

const timeCell = ({ time, owner }) => [dateTime(time), owner.removed && html("small", {}, `of the removed guest ${owner.name ?? ""}`)];

function kindCell(point) {
  const kind = point.mirror ? "copy" : point.undo ? "undo" : point.manual ? "manual" : "scheduled";
  return [kind, point.expires && html("small", {}, `until ${dateTime(point.expires)}`)];
}

const restoreCell = ({ mirror, owner, id }) =>
  command(mirror ? `trinas restore ${mirror}/${owner.guest} --at ${id} --as NUMBER` : `trinas restore ${owner.guest} --at ${id}`);

const pointTable = new Table(byId("guest-point-table"), {
  label: "Restore points", pageRows: 8, sortedBy: "Time",
  columns: [
    { title: "Time", key: (point) => Date.parse(point.time), cell: timeCell, kind: "number time" },
    { title: "Kind", cell: kindCell, kind: "optional" },
    { title: "Disks", cell: (point) => `${count(point.disks, "disk")} in ${point.volumes.replaceAll(",", ", ")}`, kind: "optional" },
    sizeColumn("Written", "written_bytes", "optional"),
    { title: "To restore it", cell: restoreCell },
  ],
});

const trashedDisk = (disk) => html("div", {}, fileName(disk.path),
  html("small", {}, `${bytes(disk.data_bytes)} in ${disk.volume}`, disk.name && `, of ${disk.name}`),
  disk.attached && html("small", {}, "only this disk: ", diskCommand(disk)));

const trashTable = new Table(byId("guest-trash-table"), {
  label: "Trash", pageRows: 8, sortedBy: "Removed",
  columns: [{ title: "Disks", cell: ({ disks }) => disks.map(trashedDisk) }, ...removalColumns],
});

const copyTable = new Table(byId("guest-copy-table"), { label: "Mirrors", pageRows: 8, sortedBy: "Copy", columns: copyColumns });

const isOwn = (row) => row.guest === chosen.guest && row.mirror === chosen.mirror;

function drawDisks(space) {
  const disks = imagesOf(space).filter(isOwn);
  show(byId("guest-disk-gaps"), imageGaps(space));
  diskTable.setRows(disks, "No disks were found.");
}

function drawPoints({ protection, mirror }) {
  const points = protection.volumes.flatMap(({ volume, guests, former = [] }) => [...former, ...guests]
    .flatMap((owner) => (owner.points ?? []).map((point) => ({ volumes: volume, ...point, owner, mirror }))));
  show(byId("guest-point-gaps"), protectionGaps(protection));
  pointTable.setRows(points, "No restore points were found.");
}

function drawTrash(trash) {
  const removals = removalsOf(trash.filter(isOwn));
  trashTable.setRows(removals, "It has no disks in the trash.");
  return removals;
}

function drawCopies(mirrors) {
  const copies = copiesOf(mirrors).filter(isOwn);
  const reason = mirrors.unmirrored?.find(isOwn)?.reason;
  show(byId("guest-copy-gaps"), mirrorGaps(mirrors));
  copyTable.setRows(copies, reason ? `It is not mirrored: ${reason}.` : "No copies were found.");
  return copies;
}

// drawGuest shows the chosen guest's part of the agent's answers. Those that have not arrived are undefined.
export function drawGuest({ space, trash, mirrors }) {
  if (!chosen) return;
  const { guest, mirror, protection } = chosen;
  if (space) drawDisks(space);
  if (protection) drawPoints(chosen);
  const removals = trash ? drawTrash(trash) : [];
  const copies = mirrors ? drawCopies(mirrors) : [];
  const holders = protection && !mirror ? guestsOf(protection) : [];
  const holder = holders.find(({ removed }) => !removed) ?? holders[0];
  const name = protection && (holder ?? copies[0] ?? removals.at(-1))?.name;
  show(byId("guest-title"), "Guest ", mirror && `${mirror}/`, guest, name && ` ${name}`);
  show(byId("guest-facts"), holder && protectionColumns.map((column) => fact(column.title, column.cell(holder))),
    holder?.left_out && fact("Excluded disks", holder.left_out.join(", ")));
}

// updateGuest fetches the points of the chosen guest. Those of all guests would be too many.
export async function updateGuest() {
  const own = chosen;
  if (!own) return;
  own.protection = await get(own.mirror
    ? `/v1/mirrors/${encodeURIComponent(own.mirror)}/copies?guest=${own.guest}`
    : `/v1/protection?points=1&guest=${own.guest}`);
}

// switchView shows the view that the address selects.
export function switchView() {
  chosen = chosenGuest();
  byId("overview").hidden = Boolean(chosen);
  byId("guest").hidden = !chosen;
  if (!chosen) {
    byId(location.hash.slice(1))?.scrollIntoView(); // it may have been hidden when the browser tried
    return;
  }
  byId("guest-disks").hidden = byId("guest-trash").hidden = Boolean(chosen.mirror);
  for (const table of [diskTable, pointTable, trashTable, copyTable]) table.setRows([], "Loading");
  show(byId("guest-point-gaps"));
  byId("guest-title").focus();
  scrollTo(0, 0);
}
