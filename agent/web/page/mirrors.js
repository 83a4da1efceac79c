// The age of each guest's copy, for the mirrors here and at other sites.

import { byId, html, show } from "./dom.js";
import { age, ageSec, integer, none } from "./format.js";
import { hasTestWarning, testColumn } from "./points.js";
import { guestLink } from "./route.js";
import { Table } from "./table.js";
import { notice, state } from "./widgets.js";

const needsAttention = (guest) => guest.differs || ["overdue", "paused", "unprotected"].includes(guest.state);

function stateCell(guest) {
  const word = guest.differs ? "Differs" : guest.state.charAt(0).toUpperCase() + guest.state.slice(1);
  const shown = needsAttention(guest) ? state(word, "warn") : guest.state === "current" ? state(word, "good") : word;
  const detail = guest.error ?? (guest.percent && guest.state !== "current" ? `${guest.percent} % of a copy` : "");
  const former = guest.reused ? `the copies are those of the removed guest ${guest.former_name ?? ""}` : "";
  return [shown, detail && html("small", {}, detail), former && html("small", {}, former)];
}

export const copyColumns = [
  { title: "Copy", key: (guest) => guest.where, cell: (guest) => guest.where },
  { title: "Copies", key: (guest) => guest.copies, cell: (guest) => integer(guest.copies), kind: "number optional" },
  { title: "Age", key: (guest) => ageSec(guest.as_of), cell: (guest) => (guest.copies ? age(guest.as_of) : none), kind: "number" },
  testColumn,
  { title: "State", key: (guest) => (needsAttention(guest) || hasTestWarning(guest) ? 0 : 1), cell: stateCell },
];

const table = new Table(byId("mirror-table"), {
  label: "Mirrors", pageRows: 8, sortedBy: "State",
  columns: [{ title: "Guest", key: (guest) => guest.guest.padStart(9), cell: guestLink }, ...copyColumns],
});

const pairsOf = ({ mirrors, offers }) =>
  [...mirrors.map((m) => ({ ...m, where: `from ${m.name}`, mirror: m.name })), ...offers.map((o) => ({ ...o, where: `at ${o.name ?? o.id}` }))];

// copiesOf returns a row for each guest of each mirror and offer. Only a guest of another site has the field mirror.
export const copiesOf = (all) => pairsOf(all).flatMap(({ where, mirror, guests }) => (guests ?? []).map((guest) => ({ ...guest, where, mirror })));

export const mirrorGaps = (all) => pairsOf(all).map((pair) => pair.error && notice("warn", `The copies ${pair.where}: ${pair.error}`));

export function drawMirrors(all) {
  show(byId("mirror-gaps"), mirrorGaps(all));
  table.setRows(copiesOf(all), "No guest has a copy at another site. Begin with: trinas mirror offer VOLUME");
}
