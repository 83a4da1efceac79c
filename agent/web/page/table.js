// A sortable table that shows one page of rows at a time.

import { html, show } from "./dom.js";
import { integer } from "./format.js";

export class Table {
  #rows = [];
  #empty = "Loading";
  #page = 0;
  #descending = false;
  #sortedBy;

  // Each column has a title, cell(row), and optionally a CSS class as kind. A column with key(row)
  // is sortable, and numbers sort from the highest. Rows for which urgent(row) holds come first.
  constructor(parent, { label, columns, pageRows, sortedBy, urgent = () => false }) {
    Object.assign(this, { columns, pageRows, urgent });
    this.headings = columns.map((column) => html("th", { scope: "col", class: column.kind },
      column.key ? html("button", { type: "button", click: () => this.#sort(column) }, column.title) : column.title));
    this.body = html("tbody");
    this.range = html("span");
    this.previous = html("button", { type: "button", click: () => this.#turn(-1) }, "Previous");
    this.next = html("button", { type: "button", click: () => this.#turn(1) }, "Next");
    this.pager = html("div", { class: "pager" }, this.range, this.previous, this.next);
    const table = html("table", { "aria-label": label }, html("thead", {}, html("tr", {}, this.headings)), this.body);
    parent.append(html("div", { class: "scroll" }, table), this.pager);
    this.#sort(columns.find((column) => column.title === sortedBy));
  }

  // setRows replaces the rows. empty is shown if there are none.
  setRows(rows, empty) {
    this.#rows = rows;
    this.#empty = empty;
    this.draw();
  }

  rewind() {
    this.#page = 0;
  }

  #sort(column) {
    this.#descending = column === this.#sortedBy ? !this.#descending : Boolean(column?.kind?.includes("number"));
    this.#sortedBy = column;
    this.headings.forEach((heading, i) => {
      if (this.columns[i] === column) heading.setAttribute("aria-sort", this.#descending ? "descending" : "ascending");
      else heading.removeAttribute("aria-sort");
    });
    this.rewind();
    this.draw();
  }

  #turn(pages) {
    this.#page += pages;
    this.draw();
  }

  #sorted() {
    const key = this.#sortedBy?.key;
    if (!key) return this.#rows;
    const natural = new Intl.Collator("en", { numeric: true }).compare;
    const compare = (a, b) => (typeof a === "number" ? a - b : natural(a, b));
    const direction = this.#descending ? -1 : 1;
    return [...this.#rows].sort((a, b) => this.urgent(b) - this.urgent(a) || direction * compare(key(a), key(b)));
  }

  draw() {
    const total = this.#rows.length;
    const lastPage = Math.max(Math.ceil(total / this.pageRows) - 1, 0);
    this.#page = Math.min(this.#page, lastPage);
    const first = this.#page * this.pageRows;
    const rows = this.#sorted().slice(first, first + this.pageRows).map((row) =>
      html("tr", { class: this.urgent(row) ? "bad" : undefined }, this.columns.map((column) => html("td", { class: column.kind }, column.cell(row)))));
    show(this.body, total ? rows : html("tr", {}, html("td", { class: "empty", colspan: this.columns.length }, this.#empty)));
    show(this.range, `${integer(first + 1)} to ${integer(first + rows.length)} of ${integer(total)}`);
    this.previous.disabled = this.#page === 0;
    this.next.disabled = this.#page === lastPage;
    this.pager.hidden = lastPage === 0;
  }
}
