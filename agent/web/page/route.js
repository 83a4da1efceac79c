// The address selects the view: #guest=100 is a guest of this cluster, and #guest=100&mirror=office is
// one of another site. Any other address is the overview.

import { html } from "./dom.js";

const isNumber = (guest) => /^\d+$/.test(guest);

// chosenGuest returns {guest, mirror}, or null for the overview.
export function chosenGuest() {
  const query = new URLSearchParams(location.hash.slice(1));
  return isNumber(query.get("guest")) ? { guest: query.get("guest"), mirror: query.get("mirror") || undefined } : null;
}

// guestLink shows a guest's number and name, and leads to its view.
export function guestLink({ guest, name, mirror }) {
  const label = [html("strong", {}, guest), name && ` ${name}`];
  return isNumber(guest) ? html("a", { href: `#${new URLSearchParams({ guest, ...(mirror && { mirror }) })}` }, label) : label;
}
