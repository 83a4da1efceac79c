// The newest restore point of each guest, and all points of the guest that is chosen.

import { byId, html, show } from "./dom.js";
import { get } from "./feed.js";
import { age, ageSec, dateTime, duration, integer, none } from "./format.js";
import { Table } from "./table.js";
import { command, notice, state } from "./widgets.js";

// trouble ranks the guests, so that those that need attention come first.
const trouble = (guest) => (guest.unprotected || guest.overdue || guest.surge || hasTestWarning(guest) ? 0 : guest.schedule ? 1 : 2);

function stateCell(guest) {
  if (guest.unprotected) return [state("Unprotected", "warn"), html("small", {}, guest.unprotected)];
  if (guest.overdue) return state("Overdue", "warn");
  if (guest.surge) return [state("Write surge", "warn"), html("small", {}, "check it for ransomware")];
  if (guest.lock) return `Locked (${guest.lock})`;
  if (guest.schedule) return guest.newest_point ? state("Protected", "good") : "First point pending";
  if (guest.moved) return "Moved";
  return guest.removed ? "Removed" : "No schedule";
}

export const hasTestWarning = (guest) => ["failed", "untested"].includes(guest.last_test?.result);

export const testColumn = {
  title: "Last test",
  key: (guest) => guest.last_test?.time ?? "",
  cell({ last_test: test }) {
    if (!test) return none;
    const result = { passed: state("Passed", "good"), failed: state("Failed", "warn"), untested: state("Untested", "warn") }[test.result] ?? "Started";
    const when = age(test.time, " ago");
    return [result, html("small", {}, test.error ? `${when}: ${test.error}` : when)];
  },
};

function kindCell(point) {
  const kind = point.undo ? "undo" : point.manual ? "manual" : "scheduled";
  return [kind, point.expires && html("small", {}, `until ${dateTime(point.expires)}`), point.removed && html("small", {}, `of the removed guest ${point.name ?? ""}`)];
}

const pointTable = new Table(byId("guest-point-table"), {
  label: "Points of one guest", pageRows: 8, sortedBy: "Time",
  columns: [
    { title: "Time", key: (point) => Date.parse(point.time), cell: (point) => dateTime(point.time), kind: "number" },
    { title: "Kind", cell: kindCell, kind: "optional" },
    { title: "Volumes", cell: (point) => (point.volumes ?? []).join(", "), kind: "optional" },
    { title: "To restore it", cell: (point) => command(`trinas restore ${point.guest} --at ${point.id}`) },
  ],
});

// The points of all guests would be too many to fetch each minute.
let chosen;

async function drawChosen() {
  const number = chosen;
  let rows = [], empty = "It has no restore points.";
  try {
    const { volumes } = await get(`/v1/protection?points=1&guest=${encodeURIComponent(number)}`);
    rows = volumes.flatMap((v) => [...v.guests, ...(v.former ?? [])]).filter(({ guest }) => guest === number)
      .flatMap(({ guest, name, removed, points = [] }) => points.map((point) => ({ ...point, guest, name, removed })));
  } catch (error) {
    empty = `Its points are unknown: ${error.message}`;
  }
  if (number === chosen) pointTable.setRows(rows, empty);
}

function choose(number) {
  chosen = number;
  byId("guest-points").hidden = false;
  show(byId("guest-points-title"), `Points of guest ${number}`);
  pointTable.rewind();
  pointTable.setRows([], "Loading");
  drawChosen();
}

// The button's label has the number, so that a refresh never keeps the button of another guest.
const guestCell = ({ guest, name }) => [html("button", { type: "button", class: "link", title: "Show its points", click: () => choose(guest) }, guest), " ", name ?? ""];

const table = new Table(byId("point-table"), {
  label: "Restore points", pageRows: 8, sortedBy: "State",
  columns: [
    { title: "Guest", key: (guest) => guest.guest.padStart(9), cell: guestCell },
    { title: "Volume", key: (guest) => guest.volume, cell: (guest) => (guest.volumes ?? [guest.volume]).join(", "), kind: "optional" },
    { title: "Schedule", cell: ({ schedule }) => (schedule ? `every ${duration(schedule.every_sec)}, ${schedule.keep}` : none), kind: "optional" },
    { title: "Points", key: (guest) => guest.point_count, cell: (guest) => integer(guest.point_count), kind: "number optional" },
    { title: "Newest", key: (guest) => ageSec(guest.newest_point), cell: (guest) => (guest.newest_point ? age(guest.newest_point, " ago") : none), kind: "number" },
    testColumn,
    { title: "State", key: trouble, cell: stateCell },
  ],
});

export function drawPoints(protection) {
  const guests = protection.volumes.flatMap(({ volume, guests: own }) => own.map((guest) => ({ ...guest, volume })));
  const used = guests.some((guest) => guest.schedule || guest.point_count);
  show(byId("point-gaps"), protection.volumes.map((v) => v.error && notice("warn", `The guests of ${v.volume} are missing: ${v.error}`)));
  table.setRows(used ? guests : [], "No guest has restore points. Schedule them with: trinas protect VOLUME --keep hourly=24,daily=7");
  if (chosen) drawChosen();
}
