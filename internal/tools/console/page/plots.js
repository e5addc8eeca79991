// Plots of the samples that the nodes keep in memory.
import {age, empty, h, href, note} from "./parts.js";

export const sampleSeconds = 10;
export const ranges = {"5": "5 minutes", "15": "15 minutes", "60": "1 hour"};
export const rangeOf = (params, usual) => Object.hasOwn(ranges, params.minutes) ? params.minutes : usual;
export const rangeLinks = (view, params, current) => h("nav.tools", Object.entries(ranges).map(([minutes, text]) =>
  h("a", {href: href(view, {...params, minutes}), ariaCurrent: minutes === current ? "page" : null}, text)));

const digits = (n) => n.toLocaleString("en", {maximumSignificantDigits: 3});
export const rate = (n) => digits(n) + "/s";
export const duration = (seconds) => seconds < 1 ? digits(seconds * 1000) + " ms" : seconds < 120 ? digits(seconds) + " s" : age(seconds);
const megabytes = (bytes) => digits(bytes / 1e6) + " MB";

// The top of a plot is at least its floor, so that an idle cluster does not look dramatic.
// An undefined value leaves a gap. A latency of 0 means that there was no command.
const plots = [
  {title: "Throughput", about: "Commands that each node answered", value: (s) => s.commands - s.failed, format: rate, floor: 1, inOverview: true},
  {title: "Median latency", about: "From a command to its answer", value: (s) => s.latency_p50 || undefined, format: duration, floor: 0.002},
  {title: "99th percentile latency", about: "From a command to its answer", value: (s) => s.latency_p99 || undefined, format: duration, floor: 0.01, inOverview: true},
  {title: "Refusals", about: "Commands refused because of overload", value: (s) => s.refused, format: rate, floor: 1, inOverview: true},
  {title: "Failed commands", about: "Unavailable, overloaded or timed out", value: (s) => s.failed, format: rate, floor: 1},
  {title: "Event backlog", about: "Undelivered events in the shards that each node leads", value: (s) => s.backlog, format: digits, floor: 10},
  {title: "Event delay", about: "Age of the oldest undelivered event", value: (s) => s.event_delay, format: duration, floor: 1, inOverview: true},
  {title: "Sync time", about: "Writing the Raft log to each node's disk", value: (s) => s.sync_time, format: duration, floor: 0.01, inOverview: true},
  {title: "Replica lag", about: "How far each node is behind the leaders", value: (s) => s.replica_lag, format: duration, floor: 1, inOverview: true},
  {title: "Disk operations", about: "Reads and writes of each node's disk", value: (s) => s.disk_operations, format: rate, floor: 100},
  {title: "Cache misses", about: "Reads of shard files that waited for the disk", value: (s) => s.cache_misses, format: rate, floor: 100},
  {title: "Merges due", about: "Data in the shard files that waits to be merged", value: (s) => s.merge_backlog, format: megabytes, floor: 1e8},
  {title: "Memory", about: "Held by the Go runtime", value: (s) => s.memory, format: megabytes, floor: 1e6},
];

export function svg(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

function roundUp(n) {
  const unit = 10 ** Math.floor(Math.log10(n));
  return unit * [1, 2, 4, 6, 8, 10].find((step) => step * unit >= n);
}

// line draws in a box of 100 by 100. A point without neighbours becomes a dot.
function line(points, seconds, top, spacing) {
  return points.map(({age, value}, i) => {
    const joined = i > 0 && points[i - 1].age - age < 1.5 * spacing;
    const at = `${(100 - 100 * age / seconds).toFixed(2)} ${(100 - 100 * value / top).toFixed(1)}`;
    return joined ? "L" + at : `M${at}h0`;
  }).join("");
}

// plot draws named lines. Their points are the oldest first, and "spacing" seconds apart.
export function plot({title, about, format, floor}, lines, minutes, spacing) {
  const seconds = 60 * minutes;
  const series = lines.map(({name, points}, i) => ({name, color: "series" + i % 6, points: points.filter((p) => p.age <= seconds && !Number.isNaN(p.value))}));
  const peak = series.flatMap((s) => s.points).reduce((most, p) => Math.max(most, p.value), 0);
  const top = roundUp(Math.max(peak, floor));
  const latest = ({points}) => points.at(-1)?.age < 2 * spacing ? format(points.at(-1).value) : "–";
  return h("figure.card.plot",
    h("figcaption", h("strong", title), h("small", about)),
    h("div.scale", [top, top / 2, 0].map((n) => h("small", n ? format(n) : "0"))),
    svg("svg", {viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": `${title}: the peak is ${format(peak)}`},
      svg("path", {class: "grid", d: "M0 0H100M0 50H100M0 100H100"}),
      ...series.map((s) => svg("path", {class: s.color, d: line(s.points, seconds, top, spacing)}))),
    h("div.line.times", h("small", ranges[minutes] + " ago"), h("small", "now")),
    h("ul.legend", series.map((s) => h("li." + s.color, `${s.name} `, h("strong", latest(s))))));
}

export const missing = (nodes, what) => nodes.filter((n) => n.error).map((n) => note(`Node ${n.node} ${n.error}, so its ${what} are not shown.`));

const byNode = (value, nodes) => nodes.map((n) => ({name: n.node, points: n.samples.map((s) => ({age: s.age, value: Number(value(s))}))}));

const grid = (name, shown, nodes, minutes) => [
  missing(nodes, "samples"),
  nodes.some((n) => n.samples.length) ? h(name, shown.map((p) => plot(p, byNode(p.value, nodes), minutes, sampleSeconds))) : empty("The nodes have just started, and have no samples yet."),
];

export const allPlots = (nodes, minutes) => grid("div.plots", plots, nodes, minutes);
export const overviewPlots = (nodes) => grid("div.plots.compact", plots.filter((p) => p.inOverview), nodes, 15);
