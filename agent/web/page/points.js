// The newest restore point of each guest.

import { byId, html, show } from "./dom.js";
import { age, ageSec, duration, integer, none } from "./format.js";
import { guestLink } from "./route.js";
import { Table } from "./table.js";
import { notice, state } from "./widgets.js";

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

export const protectionColumns = [
  { title: "Volumes", key: (guest) => guest.volumes.join(), cell: (guest) => guest.volumes.join(", "), kind: "optional" },
  { title: "Schedule", cell: ({ schedule }) => (schedule ? `every ${duration(schedule.every_sec)}, ${schedule.keep}` : none), kind: "optional" },
  { title: "Points", key: (guest) => guest.point_count, cell: (guest) => integer(guest.point_count), kind: "number optional" },
  { title: "Newest", key: (guest) => ageSec(guest.newest), cell: (guest) => (guest.newest ? age(guest.newest, " ago") : none), kind: "number" },
  testColumn,
  { title: "State", key: trouble, cell: stateCell },
];

const table = new Table(byId("point-table"), {
  label: "Restore points", pageRows: 8, sortedBy: "State",
  columns: [{ title: "Guest", key: (guest) => guest.guest.padStart(9), cell: guestLink }, ...protectionColumns],
});

const latest = (items, time = (item) => item) => items.filter(Boolean).sort((a, b) => Date.parse(time(b)) - Date.parse(time(a)))[0];

// merge combines a guest's entries in several volumes. The one that needs the most attention gives the state.
function merge(entries) {
  entries.sort((a, b) => trouble(a) - trouble(b) || Boolean(a.moved) - Boolean(b.moved));
  return {
    ...entries[0],
    volumes: [...new Set(entries.flatMap((entry) => entry.volumes))],
    point_count: entries.reduce((sum, entry) => sum + entry.point_count, 0),
    newest: latest(entries.flatMap((entry) => [entry.newest_point, entry.newest_manual_point])),
    last_test: latest(entries.map((entry) => entry.last_test), (test) => test.time),
  };
}

// guestsOf returns one row for each guest. The agent lists a guest without a schedule in each of its
// volumes. A removed guest stays apart from the one that has its number now.
export function guestsOf(protection) {
  const entries = new Map();
  for (const { volume, guests } of protection.volumes) {
    for (const guest of guests) {
      const key = guest.removed ? `${guest.guest} ${guest.name}` : guest.guest;
      entries.set(key, [...(entries.get(key) ?? []), { volumes: [volume], ...guest }]);
    }
  }
  return [...entries.values()].map(merge);
}

export const protectionGaps = ({ volumes }) => volumes.map((v) => v.error && notice("warn", `The points in ${v.volume} are unknown: ${v.error}`));

export function drawPoints(protection) {
  const guests = guestsOf(protection);
  const used = guests.some((guest) => guest.schedule || guest.point_count);
  show(byId("point-gaps"), protectionGaps(protection));
  table.setRows(used ? guests : [], "No guest has restore points. Schedule them with: trinas protect VOLUME --keep hourly=24,daily=7");
}
