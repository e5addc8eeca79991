// The cluster at a glance, its shards, and the audit log.
import {get} from "./api.js";
import {failureNote} from "./failures.js";
import {repairButton} from "./repair.js";
import {ranges, splits} from "./splits.js";
import {badge, capital, count, exact, failure, field, figure, filters, h, heading, href, link, nameOf, note, section, table, when} from "./parts.js";
import {overviewPlots} from "./plots.js";
import {ago} from "./storage.js";

export function concerns(list) {
  const open = (text, view, params) => h("a.button", {href: href(view, params)}, text);
  const laneStates = {lanes_parked: "parked", lanes_paused: "paused", calls_unknown: "unknown", events_delayed: "delayed"};
  const details = ({code, subject: s}) => {
    if (laneStates[code]) return open("Show lanes", "effects", s.lane ? {to: s.lane, state: laneStates[code]} : {});
    if (code.startsWith("sagas_")) return open("Show sagas", "sagas", {entity: s?.kind, state: code.slice("sagas_".length)});
    if (code === "handlers_failing") return open("Show failures", "failures", {kind: s?.kind});
    if (s?.id && s.kind) return open("Show entity", "entity", {tenant: s.tenant, entity: nameOf(s)});
    if (s?.shard !== undefined) return open("Show shards", "shards");
    if (s?.source) return open("Show source", "source", {source: s.source});
    if (s?.app) return open("Show apps", "apps");
    if (s?.job) return open("Show jobs", "jobs");
    return code === "read_model_failing" && open("Show read models", "projections");
  };
  const call = ({source, destination}) => h("li",
    link("lane", {tenant: source.tenant, from: nameOf(source), to: nameOf(destination)}, exact(nameOf(source))), h("span.quiet", ", tenant ", source.tenant));
  return list?.length > 0 && h("ul.concerns", list.map((c) => h("li.card." + (c.urgent ? "bad" : "warn"),
    h("div", h("strong", capital(c.title)), h("p.quiet", c.text), c.calls && h("ul", c.calls.map(call)), h("p.quiet", `${capital(c.severity)}: ${c.code}. `, c.runbook && link("runbook", {entry: c.runbook.split("#")[1]}, "What to do"))),
    c.paused ? repairButton("resume", c.paused) : details(c))));
}

const share = (list, good) => `${list.filter(good).length} of ${list.length}`;

export const overview = {
  title: "Overview",
  live: true,
  top: () => heading("Overview"),
  async body() {
    const plots = get("activity").then(({nodes}) => overviewPlots(nodes), (error) => failure(error.message));
    const failed = failureNote().catch((error) => failure(error.message));
    const o = await get("overview");
    return [
      o.concerns ? section("Needs attention", concerns(o.concerns)) : h("p.note.good", "Nothing needs attention."),
      await failed,
      h("div.figures",
        figure("Nodes up", share(o.nodes, (n) => n.state !== "down")),
        figure("Healthy shards", link("shards", {}, share(o.shards, (s) => s.state === "healthy"))),
        figure("Events waiting", link("effects", {}, o.waiting.toLocaleString("en"), o.partial && " or more")),
        figure("Last backup", link("storage", {}, ago(o.backup))),
        figure("The guarantee", o.held ? "Holds" : "Degraded")),
      section("Last 15 minutes", await plots),
      section("Nodes", table(["Node", "State", "Zone", "Replicas", "Leads", "Build"], o.nodes.map((n) => [n.name, badge(n.state), n.zone || "none", n.replicas, count(n.leads, "shard"), h("code", n.build || "unknown")]))),
      o.definitions && section("Sinks and sources", table(["Name", "State", "Type", "Target", "Notes"], o.definitions.map((d) =>
        [d.class === "sink" ? link("effects", {to: d.name}, d.name) : link("source", {source: d.name}, d.name), badge(d.state), `${d.type} ${d.class}`, d.target, d.notes?.map((text) => h("p.quiet", text))]))),
    ];
  },
};

export const shards = {
  title: "Shards",
  forOperate: true,
  live: true,
  top: () => heading("Shards", "A shard accepts commands while a majority of its replicas is reachable. Unhealthy shards come first."),
  async body() {
    const rank = (s) => ["down", "degraded", "healthy"].indexOf(s.state);
    const cluster = await get("shards");
    const list = cluster.shards.toSorted((a, b) => rank(a) - rank(b));
    return [
      ranges(cluster),
      splits(cluster),
      section("All shards", table(["Shard", "State", "Hashes", "Leader", "Replicas", "Term", "Applied", "Why"], list.map((s) =>
        [s.shard, badge(s.state), h("code", s.range), s.leader || "none", s.replicas?.join(", "), s.term, s.applied, s.why?.map((text) => h("p", text))]))),
    ];
  },
};

export const orders = {
  title: "Audit log",
  live: true,
  top: (params) => [
    heading("Audit log", "Admin operations from the console and the command line, newest first."),
    filters("orders", "Filter", field("Token name", "who", params)),
  ],
  async body(params) {
    const log = await get("orders", params);
    return [
      table(["When", "Who", "Operation", "Outcome"], log.orders.map((o) => [
        when(o.first),
        [o.who ? link("orders", {who: o.who}, o.who) : "No known token", h("p.quiet", `from ${o.from}, at ${o.node}`)],
        [h("strong", o.method), o.count > 1 && `, ${o.count} times within a minute`, o.requests.map((text) => h("pre.request", text)),
          o.count > o.requests.length && h("p.quiet", "The node's log has each of them.")],
        badge(o.outcome, ["OK", "ALLOWED"].includes(o.outcome) ? "good" : "bad"),
      ]), "No matching operation is recorded."),
      log.more > 0 && note(`${log.more} earlier ones are not shown.`),
      log.dropped > 0 && note(`Older operations that the cluster no longer keeps: ${log.dropped}. The nodes' logs have them.`),
    ];
  },
};
