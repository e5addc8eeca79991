// Apps, whose handlers run in workers.
import {caller, get} from "./api.js";
import {badge, count, empty, facts, h, heading, link, note, section, table} from "./parts.js";

const version = (v) => v && h("code", {title: v.hash}, v.hash.slice(0, 12));

const worker = (w) => [
  [w.name, w.stopping && [" ", badge("stopping")]], version({hash: w.manifest}), w.library_version || "unknown", w.nodes.join(", "),
  w.recent_tasks, w.recent_failures > 0 ? badge(String(w.recent_failures), "bad") : 0,
];

function app([name, {app: {previous, current, next, min_workers: needed}, kinds, current_workers: workers, next_workers: waiting, workers: processes, problems}]) {
  const nodes = [...new Set([workers, waiting, problems].flatMap(Object.keys))].sort();
  const of = (map, node) => Object.hasOwn(map, node) ? map[node] : 0;
  const state = (node) => of(problems, node) ? [badge("refused"), h("p.quiet", problems[node])] : current && (of(workers, node) ? badge("ready") : badge("no worker", "bad"));
  return section(name,
    next && note("A deploy of version ", version(next), ` waits until every live node has ${count(needed, "worker")} of it.`),
    h("div.card.tools", facts({Version: version(current) ?? "None yet", "Previous version": version(previous),
      Kinds: kinds.length > 0 && kinds.map((kind, i) => [i > 0 && ", ", link("entities", {tenant: caller.who.tenant, kind}, kind)])})),
    table(["Node", "State", "Workers", ...next ? ["Workers of the next version"] : []],
      nodes.map((node) => [node, state(node), of(workers, node), ...next ? [of(waiting, node)] : []]), "No node has a worker of this app."),
    table(["Worker", "Version", "Library", "Nodes", "Tasks in 5 minutes", "Failures"], processes.map(worker)));
}

export const apps = {
  title: "Apps and workers",
  live: true,
  top: () => heading("Apps and workers", "An app is a set of kinds whose handlers run in workers. Each node needs workers of its own."),
  async body() {
    const all = Object.entries((await get("apps")).apps);
    return all.length ? all.map(app) : empty("No app is deployed. Kinds that are compiled into the nodes need no workers.");
  },
};
