// The verdict, the cluster's totals, and the problems with their next steps.

import { byId, html, plain, show } from "./dom.js";
import { count, integer, millis, none, throughput } from "./format.js";
import { bytesPerSec, iops, latencyMs } from "./io.js";
import { fact, icon, redundancy, state, toneOf } from "./widgets.js";

const headlines = new Map([["OK", "Healthy"], ["WARNING", "Warning"], ["CRITICAL", "Critical"]]);

function summary(status) {
  const problems = status.health?.problems ?? [];
  if (status.margin?.reason && status.health?.verdict !== "CRITICAL") return `Redundancy is reduced: ${status.margin.reason}.`;
  if (problems.length) return `${count(problems.length, "problem")} ${problems.length === 1 ? "needs" : "need"} attention.`;
  if (status.health?.muted?.length) return "There are only muted problems.";
  return status.health ? "There are no problems." : `The agent is ${status.agent.state}.`;
}

// drawVerdict shows the health in status. A verdict that is not current is shown as unknown.
export function drawVerdict(status, current) {
  const verdict = status?.health?.verdict;
  const headline = (current && headlines.get(verdict)) || "Unknown";
  const tone = current ? toneOf(verdict) : "unknown";
  const detail = current ? summary(status) : verdict && `The last known verdict was ${verdict}.`;
  byId("health").className = `card ${tone}`;
  show(byId("verdict"), icon(tone), html("div", {},
    html("h2", {}, headline, current && status.margin && redundancy(status.margin)), html("p", {}, detail)));
  document.title = plain([headline, status?.cluster?.name, "trinas"].filter(Boolean).join(" · "));
}

export function drawProblems(status) {
  const item = (label, problem) => html("li", {}, state(label),
    html("p", {}, html("strong", {}, problem.text), html("span", { class: "soft" }, `Next step: ${problem.next}`)));
  show(byId("problems"), (status.health?.problems ?? []).map((problem) => item(problem.severity, problem))
    .concat((status.health?.muted ?? []).map((problem) => item("muted", problem))));
}

// drawTotals shows the counts in status, and io if that is known.
export function drawTotals(status, io) {
  const nodes = status.nodes ?? [];
  const replicas = (status.volumes ?? []).flatMap((volume) => volume.replicas ?? []);
  show(byId("totals"),
    fact("Nodes connected", `${nodes.filter((node) => node.connected).length} of ${nodes.length}`),
    fact("Replicas current", `${replicas.filter((replica) => replica.state === "UpToDate").length} of ${replicas.length}`),
    fact("IOPS", io ? integer(iops(io)) : none),
    fact("Throughput", io ? throughput(bytesPerSec(io)) : none),
    fact("Latency", io && iops(io) ? millis(latencyMs(io)) : none));
}
