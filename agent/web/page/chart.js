// Line charts of the last hour at most.

import { html, show, svg } from "./dom.js";
import { clock, duration, none } from "./format.js";

const width = 1000;
const height = 100;
const gapSec = 20; // a longer time without a sample interrupts the line
const minSpanSec = 10;
const maxSpanSec = 3600;

// axisTop returns the next round number above highest. Sizes are round in powers of 1024.
function axisTop(highest, binary) {
  if (!(highest > 0)) return 2;
  const unit = binary ? 1024 ** Math.floor(Math.log(Math.max(highest, 1)) / Math.log(1024)) : 1;
  const decade = 10 ** Math.floor(Math.log10(highest / unit));
  return unit * decade * [1, 2, 4, 6, 8, 10].find((step) => step * decade >= highest / unit - 1e-9);
}

// runsOf splits a series into its uninterrupted runs of [time, value].
function runsOf({ time, values }) {
  const runs = [];
  time.forEach((t, i) => {
    if (typeof values[i] !== "number") return;
    if (typeof values[i - 1] !== "number" || t - time[i - 1] > gapSec) runs.push([]);
    runs.at(-1).push([t, values[i]]);
  });
  return runs;
}

// valueAt returns the last value of a series at time t, unless that is too old.
function valueAt({ time, values }, t) {
  const i = time.findLastIndex((sampled) => sampled <= t);
  return i >= 0 && t - time[i] <= gapSec ? values[i] : null;
}

function legendItems(series, format, t) {
  return series.map((s, i) => {
    const value = t ? valueAt(s, t) : s.current;
    const sample = svg("svg", { "aria-hidden": "true" }, svg("line", { class: `line s${i % 6}`, x1: 1, x2: 15, y1: 4, y2: 4 }));
    return html("li", {}, sample, html("span", { class: "soft" }, s.name), " ", typeof value === "number" ? format(value) : none);
  });
}

// chart draws series, each with a name, times in seconds, values, and its current value if it has
// one. The axis ends at the newest sample, because the browser's clock may be wrong. The legend
// shows the current values, or those under the pointer.
export function chart({ title, format, binary = false, least = 0, filled = false }, series) {
  const sampled = series.filter((s) => s.time.length);
  const end = Math.max(0, ...sampled.map((s) => s.time.at(-1)));
  const known = end - Math.min(end, ...sampled.map((s) => s.time[0]));
  const span = Math.min(Math.max(known, minSpanSec), maxSpanSec);
  const runs = series.map((s) => runsOf(s).map((run) => run.filter(([t]) => t >= end - span)).filter((run) => run.length));
  const top = axisTop(runs.flat(2).reduce((most, [, value]) => Math.max(most, value), least), binary);
  const x = (t) => (width * (1 - (end - t) / span)).toFixed(1);
  const shapes = runs.map((own, i) => own.map((run) => {
    const points = run.map(([t, value]) => `${x(t)},${(height * (1 - value / top)).toFixed(1)}`);
    return [
      filled && svg("polygon", { class: `area s${i % 6}`, points: `${x(run[0][0])},${height} ${points.join(" ")} ${x(run.at(-1)[0])},${height}` }),
      svg("polyline", { class: `line s${i % 6}`, points: [points[0], ...points].join(" ") }), // a single sample becomes a dot
    ];
  }));

  const legend = html("ul", { class: "legend" }, legendItems(series, format));
  const pointed = html("span");
  const cursor = svg("path", { class: "cursor" });
  const point = (t) => {
    show(legend, legendItems(series, format, t));
    show(pointed, t && clock(new Date(1000 * t)));
    cursor.setAttribute("d", t ? `M${x(t)} 0V${height}` : "");
  };
  const plot = svg("svg", {
    class: "plot", viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", role: "img",
    "aria-label": `${title} over the last ${duration(span)}, on a scale up to ${format(top)}`,
    pointermove: (event) => {
      const box = plot.getBoundingClientRect();
      point(end - span * (box.right - event.clientX) / box.width);
    },
    pointerleave: () => point(null),
  }, svg("path", { class: "rule", d: [0, height / 2, height].map((y) => `M0 ${y}H${width}`).join("") }), shapes, cursor);

  const axis = (kind, ...labels) => html("div", { class: `axis ${kind}`, "aria-hidden": "true" }, labels.map((label) => html("span", {}, label)));
  return html("figure", { class: "card" }, html("figcaption", {}, html("h3", {}, title), legend),
    axis("y", format(top), format(top / 2), "0"), plot, axis("x", `${duration(span)} ago`, pointed, "now"));
}
