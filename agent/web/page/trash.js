// The disks in the trash.

import { byId, html } from "./dom.js";
import { bytes, dateTime, none } from "./format.js";
import { Table } from "./table.js";
import { command } from "./widgets.js";

// A disk that was attached comes back with its guest. Any other one comes back alone.
const restoreCell = (disk) => command(disk.attached
  ? `trinas restore ${disk.guest} --volume ${disk.volume} --at ${disk.id}`
  : `trinas trash restore ${disk.volume} ${disk.id}`);

const table = new Table(byId("trash-table"), {
  label: "Trash", pageRows: 8, sortedBy: "Removed",
  columns: [
    { title: "Guest", key: (disk) => (disk.guest ?? "").padStart(9), cell: (disk) => [html("strong", {}, disk.guest ?? none), " ", disk.name ?? ""] },
    { title: "Disk", cell: (disk) => [disk.path, html("small", {}, `${bytes(disk.data_bytes)} in ${disk.volume}`)], kind: "optional" },
    { title: "Removed", key: (disk) => Date.parse(disk.removed), cell: (disk) => [dateTime(disk.removed), html("small", {}, `until ${dateTime(disk.expires)}`)], kind: "number optional" },
    { title: "To restore it", cell: restoreCell },
  ],
});

export const drawTrash = (disks) => table.setRows(disks, "The trash is empty.");
