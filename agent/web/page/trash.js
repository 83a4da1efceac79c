// The disks in the trash.

import { byId, html } from "./dom.js";
import { bytes, dateTime, none } from "./format.js";
import { guestLink } from "./route.js";
import { Table } from "./table.js";
import { command } from "./widgets.js";

// togetherMs is how far apart the removals of a destroyed guest's disks may be.
const togetherMs = 5 * 60 * 1000;

// A path that occurs again belongs to a later guest with the same number.
const belongsTo = (removal, disk) => removal.name === disk.name && Date.parse(disk.removed) - Date.parse(removal.removed) <= togetherMs
  && !removal.disks.some(({ volume, path }) => volume === disk.volume && path === disk.path);

// removalsOf groups the attached disks that a guest has lost together, the oldest first. A group has the
// fields of its first disk, because the guest still had the others when that one was removed.
export function removalsOf(trash) {
  const removals = [], newestByGuest = new Map();
  for (const disk of [...trash].sort((a, b) => Date.parse(a.removed) - Date.parse(b.removed))) {
    const removal = disk.attached && newestByGuest.get(disk.guest);
    if (removal && belongsTo(removal, disk)) {
      removal.disks.push(disk);
      continue;
    }
    removals.push({ ...disk, disks: [disk] });
    if (disk.attached) newestByGuest.set(disk.guest, removals.at(-1));
  }
  return removals;
}

export const diskCommand = (disk) => command(`trinas trash restore ${disk.volume} ${disk.id}`);

// A disk that was attached comes back with its guest. Any other one comes back alone.
const restoreCell = (disk) => (disk.attached ? command(`trinas restore ${disk.guest} --volume ${disk.volume} --at ${disk.id}`) : diskCommand(disk));

const removedCell = ({ removed, disks }) =>
  [dateTime(removed), html("small", {}, `until ${dateTime(Math.min(...disks.map((disk) => Date.parse(disk.expires))))}`)];

export const removalColumns = [
  { title: "Removed", key: (removal) => Date.parse(removal.removed), cell: removedCell, kind: "number time optional" },
  { title: "To restore it", cell: restoreCell },
];

const diskLine = (disk) => html("div", {}, disk.path, html("small", {}, `${bytes(disk.data_bytes)} in ${disk.volume}`));

const table = new Table(byId("trash-table"), {
  label: "Trash", pageRows: 8, sortedBy: "Removed",
  columns: [
    { title: "Guest", key: (removal) => (removal.guest ?? "").padStart(9), cell: (removal) => (removal.guest ? guestLink(removal) : none) },
    { title: "Disks", cell: ({ disks }) => disks.map(diskLine), kind: "optional" },
    ...removalColumns,
  ],
});

export const drawTrash = (trash) => table.setRows(removalsOf(trash), "The trash is empty.");
