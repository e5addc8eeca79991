// Plots of the last hour, and the links between nodes.
import {get} from "./api.js";
import {badge, h, heading, section, table} from "./parts.js";
import {allPlots, missing, rangeLinks, rangeOf, sampleSeconds} from "./plots.js";

export const activity = {
  title: "Activity",
  forOperate: true,
  live: true,
  top: (params) => [
    heading("Activity", `Each node takes a sample every ${sampleSeconds} seconds and keeps the last hour in memory. A restart clears its samples.`),
    rangeLinks("activity", {}, rangeOf(params, "60")),
  ],
  async body(params) {
    const {nodes} = await get("activity");
    return allPlots(nodes, rangeOf(params, "60"));
  },
};

// A larger cluster shows only the list of broken links.
const matrixNodes = 7;
const portNames = {GRPC: "gRPC", RAFT: "Raft"};

function state(link, prefix = "") {
  if (link.state === "DIRECT") return badge(prefix + "direct", "good");
  return link.state === "TUNNELED" ? badge(`${prefix}through ${link.via}`, "warn") : badge(prefix + "unreachable", "bad");
}

function cell(from, to) {
  if (from.node === to) return "";
  if (from.error) return badge("unknown", "plain");
  const links = from.links.filter((l) => l.to === to);
  if (!links.length) return badge("down", "bad"); // gossip has lost it
  const alike = links.every((l) => l.state === links[0].state && l.via === links[0].via);
  return alike ? state(links[0]) : links.map((l) => h("p", state(l, portNames[l.port] + " ")));
}

const since = (nanos) => nanos < 120e9 ? Math.round(nanos / 1e9) + " s" : Math.round(nanos / 60e9) + " min";

export const network = {
  title: "Network",
  forOperate: true,
  live: true,
  top: () => heading("Network", "Each node probes the gRPC and Raft ports of the others. If a link is broken, its traffic goes through a third node."),
  async body() {
    const {nodes} = await get("activity", {links_only: "1"});
    const broken = nodes.flatMap((n) => n.links.filter((l) => l.state !== "DIRECT").map((l) => [n.node, l.to, portNames[l.port], state(l), since(Number(l.age))]));
    return [
      missing(nodes, "own links"),
      nodes.length <= matrixNodes && table(["From", ...nodes.map((n) => "To " + n.node)], nodes.map((from) => [h("strong", from.node), ...nodes.map((to) => cell(from, to.node))])),
      section("Broken links", table(["From", "To", "Port", "Path", "For"], broken, "No link between live nodes is broken.")),
    ];
  },
};
