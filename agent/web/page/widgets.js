// Small parts that several sections use. A tone is "good", "warn", "bad" or "unknown". It is always
// shown as a shape and a word, besides its colour.

import { html, svg } from "./dom.js";

const circle = "M8 1.2a6.8 6.8 0 1 0 0 13.6A6.8 6.8 0 0 0 8 1.2Z";
const shapes = {
  good: `${circle}M5 8.2l2.1 2.1L11 6`,
  warn: "M8 1.8 15 14H1ZM8 6.3v3.4M8 11.8v.1",
  bad: "M5.2 1.2h5.6l4 4v5.6l-4 4H5.2l-4-4V5.2ZM5.6 5.6l4.8 4.8M10.4 5.6l-4.8 4.8",
  unknown: `${circle}M5 8h6`,
};

const tones = new Map(Object.entries({
  OK: "good", UpToDate: "good", Healthy: "good",
  WARNING: "warn", SyncTarget: "warn", Degraded: "warn",
  CRITICAL: "bad", Outdated: "bad", Failed: "bad", Unfit: "bad",
}));

// toneOf returns the tone of a verdict, a replica's state or a node's health.
export const toneOf = (word) => tones.get(word) ?? "unknown";

export const icon = (tone) => svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: shapes[tone] }));

export const state = (word, tone = toneOf(word)) => html("span", { class: `state ${tone}` }, icon(tone), word);

export const badge = (word, tone = toneOf(word)) => html("span", { class: `badge ${tone}` }, icon(tone), word);

// alarm is a badge that must not be overlooked.
export const alarm = (word, tone) => html("strong", { class: `badge loud ${tone}` }, icon(tone), word);

export const notice = (tone, text) => html("p", { class: `notice ${tone}` }, icon(tone), html("span", {}, text));

// command is text to type on a node. One click selects all of it.
export const command = (text) => html("code", { class: "command" }, text);

// redundancy says how many nodes may fail.
export function redundancy(margin) {
  if (!margin.may_fail) return alarm("Tolerates no failure", "warn");
  return badge(margin.may_fail === 1 ? "Tolerates one failure" : `Tolerates ${margin.may_fail} failures`, "good");
}

// fact is one entry of a list with the class "facts".
export const fact = (name, value) => html("div", {}, html("dt", {}, name), html("dd", {}, value));

// meter is a bar from 0 to 100. The text beside it has the same information.
export function meter(percent, kind = "") {
  const fill = html("div");
  fill.style.width = `${Math.min(Math.max(percent, 0), 100).toFixed(1)}%`;
  return html("div", { class: `meter ${kind}`, "aria-hidden": "true" }, percent > 0 && fill);
}

// gauge is a meter below two labels.
export const gauge = (left, right, bar, kind = "") =>
  html("div", { class: `gauge ${kind}` }, html("p", {}, html("span", {}, left), html("span", { class: "soft" }, right)), bar);

// fullness returns the tone of a meter that shows used space.
export const fullness = (percent) => (percent >= 95 ? "bad" : percent >= 85 ? "warn" : "");
